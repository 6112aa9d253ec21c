// Passes each request on to `orders`. Usage: cart PORT ORDERS_PORT
package main

import (
	"context"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/contrib/instrumentation/runtime"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploggrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploghttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/log"
	"go.opentelemetry.io/otel/propagation"
	sdklog "go.opentelemetry.io/otel/sdk/log"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/trace"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func exporters(ctx context.Context) (trace.SpanExporter, sdklog.Exporter, metric.Exporter) {
	if os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL") == "grpc" {
		return must(otlptracegrpc.New(ctx)), must(otlploggrpc.New(ctx)), must(otlpmetricgrpc.New(ctx))
	}
	return must(otlptracehttp.New(ctx)), must(otlploghttp.New(ctx)), must(otlpmetrichttp.New(ctx))
}

func main() {
	spans, logs, metrics := exporters(context.Background())
	otel.SetTextMapPropagator(propagation.TraceContext{})
	otel.SetTracerProvider(trace.NewTracerProvider(trace.WithBatcher(spans)))
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(metric.NewPeriodicReader(metrics))))
	logger := sdklog.NewLoggerProvider(sdklog.WithProcessor(sdklog.NewBatchProcessor(logs))).Logger("cart")
	if err := runtime.Start(); err != nil {
		panic(err)
	}

	orders := httputil.NewSingleHostReverseProxy(must(url.Parse("http://127.0.0.1:" + os.Args[2])))
	orders.Transport = otelhttp.NewTransport(http.DefaultTransport)
	routes := http.NewServeMux()
	routes.HandleFunc("GET /orders/{id}", func(response http.ResponseWriter, request *http.Request) {
		var line log.Record
		line.SetSeverity(log.SeverityWarn)
		line.SetBody(attribute.StringValue("passing on " + request.PathValue("id")))
		logger.Emit(request.Context(), line)
		orders.ServeHTTP(response, request)
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Args[1], otelhttp.NewHandler(routes, "cart")))
}
