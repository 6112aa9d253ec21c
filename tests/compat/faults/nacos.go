// A writer or a reader with nacos-sdk-go. See fault_reports.py for the output.
package main

import (
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/common/constant"
	"github.com/nacos-group/nacos-sdk-go/v2/model"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	name, writes := "nacos-go "+os.Args[1], os.Args[1] == "writer"
	settings := vo.NacosClientParam{ClientConfig: constant.NewClientConfig(
		constant.WithLogDir("."), constant.WithCacheDir("."), constant.WithNotLoadCacheAtStart(true),
	)}
	for _, host := range strings.Split(os.Getenv("NODES"), ",") {
		settings.ServerConfigs = append(settings.ServerConfigs, *constant.NewServerConfig(host, 8848))
	}
	naming, config := must(clients.NewNamingClient(settings)), must(clients.NewConfigClient(settings))
	if writes {
		must(naming.RegisterInstance(vo.RegisterInstanceParam{
			ServiceName: "orders", Ip: os.Getenv("HOST"), Port: 8005, Weight: 1, Enable: true, Healthy: true, Ephemeral: true,
		}))
	}
	must(0, naming.Subscribe(&vo.SubscribeParam{ServiceName: "orders", SubscribeCallback: func(all []model.Instance, _ error) {
		var ports []uint64
		for _, each := range all {
			if each.Healthy {
				ports = append(ports, each.Port)
			}
		}
		fmt.Println(name, "list", ports)
	}}))
	must(0, config.ListenConfig(vo.ConfigParam{DataId: "orders.properties", Group: "DEFAULT_GROUP", OnChange: func(_, _, _, content string) {
		fmt.Println(name, "item", content)
	}}))
	for n := 0; ; n++ {
		time.Sleep(2 * time.Second)
		if writes {
			ok, err := config.PublishConfig(vo.ConfigParam{DataId: fmt.Sprint("go-", n%97), Group: "DEFAULT_GROUP", Content: fmt.Sprint(n)})
			fmt.Println(name, "write", ok && err == nil)
		}
	}
}
