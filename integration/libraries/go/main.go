// Applications with OpenTelemetry's instrumentation for Go. The argument selects one. See ../run.py.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	"go.opentelemetry.io/otel/sdk/trace"
)

var providers []*trace.TracerProvider

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// provider returns the SDK of a service.
func provider(service string) *trace.TracerProvider {
	name := resource.NewSchemaless(attribute.String("service.name", service))
	sdk := trace.NewTracerProvider(
		trace.WithResource(must(resource.Merge(resource.Default(), name))),
		trace.WithBatcher(must(otlptracehttp.New(context.Background()))),
	)
	providers = append(providers, sdk)
	return sdk
}

// handled is a line of the truth.
type handled struct {
	Service  string `json:"service"`
	Endpoint string `json:"endpoint,omitempty"`
	Failed   bool   `json:"failed"`
}

func count(service, endpoint string, failed bool) {
	fmt.Printf("%s\n", must(json.Marshal(handled{service, endpoint, failed})))
}

func main() {
	otel.SetTextMapPropagator(propagation.TraceContext{})
	map[string]func(){"http-grpc": httpAndGRPC, "connect": connectInHTTP}[os.Args[1]]()
	for _, sdk := range providers {
		must(0, sdk.Shutdown(context.Background()))
	}
}
