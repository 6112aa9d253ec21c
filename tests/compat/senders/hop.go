// Answers with its version, followed by the answer of the next service. Usage: hop PORT VERSION URL
package main

import (
	"fmt"
	"io"
	"net/http"
	"os"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
)

func main() {
	otel.SetTextMapPropagator(
		propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}))
	client := http.Client{Transport: otelhttp.NewTransport(http.DefaultTransport)}
	serve := func(response http.ResponseWriter, request *http.Request) {
		call, _ := http.NewRequestWithContext(request.Context(), "GET", os.Args[3], nil)
		answer, err := client.Do(call)
		if err != nil {
			http.Error(response, err.Error(), http.StatusBadGateway)
			return
		}
		defer answer.Body.Close()
		fmt.Fprint(response, os.Args[2], " ")
		io.Copy(response, answer.Body)
	}
	panic(http.ListenAndServe("127.0.0.1:"+os.Args[1], otelhttp.NewHandler(http.HandlerFunc(serve), "hop")))
}
