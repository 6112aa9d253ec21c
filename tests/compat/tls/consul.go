// Prints the services with Consul's own Go client, which reads its settings from the environment.
package main

import (
	"fmt"
	"log"

	"github.com/hashicorp/consul/api"
)

func main() {
	consul, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		log.Fatal(err)
	}
	services, _, err := consul.Catalog().Services(nil)
	fmt.Println(services, err)
}
