// The stock application with nacos-sdk-go. It has the pages of the Spring applications.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/common/constant"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

const service, group, port = "shop-go", "shop", 8080

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func main() {
	host := os.Getenv("HOST")
	settings := vo.NacosClientParam{ClientConfig: constant.NewClientConfig(
		constant.WithUsername("shop"), constant.WithPassword(os.Getenv("SHOP_TOKEN")),
		constant.WithNotLoadCacheAtStart(true),
	)}
	for _, node := range strings.Split(os.Getenv("NODES"), ",") {
		settings.ServerConfigs = append(settings.ServerConfigs, *constant.NewServerConfig(node, 8848))
	}
	naming, config := must(clients.NewNamingClient(settings)), must(clients.NewConfigClient(settings))

	var content atomic.Value
	item := vo.ConfigParam{DataId: service + ".properties", Group: group}
	content.Store(must(config.GetConfig(item)))
	item.OnChange = func(_, _, _, changed string) { content.Store(changed) }
	must(0, config.ListenConfig(item))

	http.HandleFunc("/title", func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(response, strings.TrimPrefix(content.Load().(string), "title="))
	})
	http.HandleFunc("/instances/", func(response http.ResponseWriter, request *http.Request) {
		name, addresses := strings.TrimPrefix(request.URL.Path, "/instances/"), []string{}
		// The library reports an empty list as an error.
		instances, _ := naming.SelectInstances(vo.SelectInstancesParam{ServiceName: name, GroupName: group, HealthyOnly: true})
		for _, each := range instances {
			addresses = append(addresses, fmt.Sprintf("%s:%d", each.Ip, each.Port))
		}
		json.NewEncoder(response).Encode(addresses)
	})
	http.HandleFunc("/host", func(response http.ResponseWriter, _ *http.Request) {
		time.Sleep(200 * time.Millisecond)
		fmt.Fprint(response, host)
	})
	http.HandleFunc("/call", func(response http.ResponseWriter, _ *http.Request) {
		peer := must(naming.SelectOneHealthyInstance(vo.SelectOneHealthInstanceParam{ServiceName: service, GroupName: group}))
		answer := must(http.Get(fmt.Sprintf("http://%s:%d/host", peer.Ip, peer.Port)))
		defer answer.Body.Close()
		io.Copy(response, answer.Body)
	})
	server := &http.Server{Addr: fmt.Sprintf(":%d", port)}
	go server.ListenAndServe()

	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	must(naming.RegisterInstance(vo.RegisterInstanceParam{
		ServiceName: service, GroupName: group, Ip: host, Port: port, Weight: 1, Enable: true, Healthy: true, Ephemeral: true,
	}))
	<-stop.Done()
	must(naming.DeregisterInstance(vo.DeregisterInstanceParam{
		ServiceName: service, GroupName: group, Ip: host, Port: port, Ephemeral: true,
	}))
	// Callers get the new list only after the deregistration has returned.
	time.Sleep(2 * time.Second)
	must(0, server.Shutdown(context.Background()))
}
