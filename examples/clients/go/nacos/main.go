// Register `orders`, follow it and its configuration, with nacos-sdk-go.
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

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/common/constant"
	"github.com/nacos-group/nacos-sdk-go/v2/model"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func showInstances(instances []model.Instance, err error) {
	if err != nil {
		log.Println(err)
		return
	}
	var addresses []string
	for _, each := range instances {
		if each.Healthy {
			addresses = append(addresses, fmt.Sprintf("%s:%d", each.Ip, each.Port))
		}
	}
	slices.Sort(addresses)
	fmt.Println("orders:", strings.Join(addresses, " "))
}

func showConfig(_, _, _, content string) {
	fmt.Println("config:", strings.TrimSpace(content))
}

func main() {
	port := must(strconv.ParseUint(cmp.Or(os.Getenv("PORT"), "8042"), 10, 16))
	settings := vo.NacosClientParam{ClientConfig: constant.NewClientConfig(
		constant.WithLogDir(".cache"), constant.WithCacheDir(".cache"), constant.WithNotLoadCacheAtStart(true),
	)}
	for _, server := range strings.Split(cmp.Or(os.Getenv("NACOS_ADDR"), "127.0.0.1:8848"), ",") {
		host, number, _ := strings.Cut(server, ":")
		settings.ServerConfigs = append(settings.ServerConfigs,
			*constant.NewServerConfig(host, must(strconv.ParseUint(number, 10, 16))))
	}

	naming := must(clients.NewNamingClient(settings))
	must(naming.RegisterInstance(vo.RegisterInstanceParam{
		ServiceName: "orders", Ip: "127.0.0.1", Port: port, Weight: 1, Enable: true, Healthy: true, Ephemeral: true,
	}))
	check(naming.Subscribe(&vo.SubscribeParam{ServiceName: "orders", SubscribeCallback: showInstances}))

	config := must(clients.NewConfigClient(settings))
	item := vo.ConfigParam{DataId: "orders.properties", Group: "DEFAULT_GROUP", OnChange: showConfig}
	showConfig("", item.Group, item.DataId, must(config.GetConfig(item)))
	check(config.ListenConfig(item))

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	<-ctx.Done()
	must(naming.DeregisterInstance(vo.DeregisterInstanceParam{
		ServiceName: "orders", Ip: "127.0.0.1", Port: port, Ephemeral: true,
	}))
}
