// DTM's server without its admin pages and its drivers for registries, which take long to build.
package main

import "github.com/dtm-labs/dtm/dtmsvr/entry"

func main() {
	version := "1.19.0"
	entry.Main(&version)
	select {}
}
