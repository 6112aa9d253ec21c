// Prints an item with nacos-sdk-go: nacos-go HOST TOKEN.
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/common/constant"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

func main() {
	config, err := clients.NewConfigClient(vo.NacosClientParam{
		ClientConfig: constant.NewClientConfig(
			constant.WithAccessKey(os.Args[2]), constant.WithSecretKey("unused"),
			constant.WithLogDir("logs"), constant.WithCacheDir("."),
		),
		ServerConfigs: []constant.ServerConfig{*constant.NewServerConfig(os.Args[1], 8848)},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(config.GetConfig(vo.ConfigParam{DataId: "orders.properties", Group: "DEFAULT_GROUP"}))
}
