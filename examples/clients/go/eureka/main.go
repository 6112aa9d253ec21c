// Register `orders` and follow it, with fargo.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hudl/fargo"
	"github.com/op/go-logging"
)

func renewAndList(eureka *fargo.EurekaConnection, me *fargo.Instance) (string, error) {
	err := eureka.HeartBeatInstance(me)
	if status, _ := fargo.HTTPResponseStatusCode(err); status == 404 {
		err = eureka.ReregisterInstance(me)
	}
	if err != nil {
		return "", err
	}
	instances, err := eureka.GetInstancesByVIPAddress("orders", false, fargo.ThatAreUp)
	var addresses []string
	for _, each := range instances {
		addresses = append(addresses, fmt.Sprintf("%s:%d", each.IPAddr, each.Port))
	}
	slices.Sort(addresses)
	return strings.Join(addresses, " "), err
}

func main() {
	logging.SetLevel(logging.WARNING, "")
	port, err := strconv.Atoi(cmp.Or(os.Getenv("PORT"), "8041"))
	if err != nil {
		log.Fatal(err)
	}
	urls := cmp.Or(os.Getenv("EUREKA_URL"), "http://127.0.0.1:8761/eureka")
	eureka := fargo.NewConn(strings.Split(urls, ",")...)

	me := &fargo.Instance{
		InstanceId:     fmt.Sprintf("127.0.0.1:orders:%d", port),
		App:            "orders",
		VipAddress:     "orders",
		HostName:       "127.0.0.1",
		IPAddr:         "127.0.0.1",
		Port:           port,
		PortEnabled:    true,
		Status:         fargo.UP,
		DataCenterInfo: fargo.DataCenterInfo{Name: fargo.MyOwn},
		LeaseInfo:      fargo.LeaseInfo{RenewalIntervalInSecs: 2, DurationInSecs: 15},
	}
	if err := eureka.RegisterInstance(me); err != nil {
		log.Fatal(err)
	}
	defer eureka.DeregisterInstance(me)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	for shown := ""; ctx.Err() == nil; {
		line, err := renewAndList(&eureka, me)
		if err != nil {
			// fargo picks a random node for each request, and does not retry.
			log.Println("retrying:", err)
			time.Sleep(200 * time.Millisecond)
			continue
		}
		if line != shown {
			fmt.Println("orders:", line)
			shown = line
		}
		time.Sleep(2 * time.Second)
	}
}
