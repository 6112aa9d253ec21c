// Answers each request with the text that one gRPC call returns. Usage: dial PORT TARGET
package main

import (
	"fmt"
	"net/http"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func main() {
	channel, err := grpc.NewClient(os.Args[2], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err)
	}
	serve := func(response http.ResponseWriter, request *http.Request) {
		var answer wrapperspb.StringValue
		if err := channel.Invoke(request.Context(), "/shop.Stock/Get", &answer, &answer); err != nil {
			http.Error(response, err.Error(), http.StatusBadGateway)
			return
		}
		fmt.Fprint(response, answer.Value)
	}
	panic(http.ListenAndServe("127.0.0.1:"+os.Args[1], http.HandlerFunc(serve)))
}
