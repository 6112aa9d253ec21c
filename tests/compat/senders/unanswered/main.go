// Usage: main PORT
package main

import (
	"context"
	"io"
	"net/http"
	"os"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/trace"
)

func main() {
	spans, err := otlptracehttp.New(context.Background())
	if err != nil {
		panic(err)
	}
	otel.SetTracerProvider(trace.NewTracerProvider(trace.WithBatcher(spans)))
	client := http.Client{Transport: otelhttp.NewTransport(nil), Timeout: 2 * time.Second}
	http.HandleFunc("GET /hang", func(response http.ResponseWriter, request *http.Request) {
		select {
		case <-request.Context().Done():
		case <-time.After(3 * time.Second):
		}
	})
	http.HandleFunc("GET /call/{how}", func(response http.ResponseWriter, request *http.Request) {
		url := os.Getenv("CALLEE") + "/" + request.PathValue("how")
		call, _ := http.NewRequestWithContext(request.Context(), "GET", url, nil)
		answer, err := client.Do(call)
		if err != nil {
			response.WriteHeader(502)
			return
		}
		defer answer.Body.Close()
		io.Copy(response, answer.Body)
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Args[1], otelhttp.NewHandler(http.DefaultServeMux, "go")))
}
