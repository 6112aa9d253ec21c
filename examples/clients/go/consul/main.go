// Register `orders`, follow it and its configuration, with Consul's own Go client.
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

	"github.com/hashicorp/consul/api"
)

// follow repeats a read. With the index of its previous answer, a read waits for a change.
func follow(read func(*api.QueryOptions) (*api.QueryMeta, error)) {
	for options := (&api.QueryOptions{}); ; {
		if meta, err := read(options); err != nil {
			log.Println("retrying:", err)
			time.Sleep(time.Second)
		} else {
			options.WaitIndex = meta.LastIndex
		}
	}
}

func main() {
	port, err := strconv.Atoi(cmp.Or(os.Getenv("PORT"), "8043"))
	if err != nil {
		log.Fatal(err)
	}
	address := cmp.Or(os.Getenv("CONSUL_HOST"), "127.0.0.1") + ":" + cmp.Or(os.Getenv("CONSUL_PORT"), "8500")
	consul, err := api.NewClient(&api.Config{Address: address})
	if err != nil {
		log.Fatal(err)
	}

	id := fmt.Sprint("orders-", port)
	err = consul.Agent().ServiceRegister(&api.AgentServiceRegistration{
		ID: id, Name: "orders", Address: "127.0.0.1", Port: port,
		Check: &api.AgentServiceCheck{TTL: "15s", DeregisterCriticalServiceAfter: "1m"},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer consul.Agent().ServiceDeregister(id)

	go follow(func(options *api.QueryOptions) (*api.QueryMeta, error) {
		entries, meta, err := consul.Health().Service("orders", "", true, options)
		if err == nil {
			var addresses []string
			for _, each := range entries {
				addresses = append(addresses, fmt.Sprintf("%s:%d", each.Service.Address, each.Service.Port))
			}
			slices.Sort(addresses)
			fmt.Println("orders:", strings.Join(addresses, " "))
		}
		return meta, err
	})
	go follow(func(options *api.QueryOptions) (*api.QueryMeta, error) {
		entry, meta, err := consul.KV().Get("orders.properties", options)
		if entry != nil {
			fmt.Println("config:", strings.TrimSpace(string(entry.Value)))
		}
		return meta, err
	})

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	for ; ctx.Err() == nil; time.Sleep(3 * time.Second) {
		if err := consul.Agent().UpdateTTL("service:"+id, "", api.HealthPassing); err != nil {
			log.Println("retrying:", err)
		}
	}
}
