package main

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// The service for health checks is the only one that needs no generated code.
type pricing struct {
	health.UnimplementedHealthServer
}

func (pricing) Check(_ context.Context, request *health.HealthCheckRequest) (*health.HealthCheckResponse, error) {
	code := map[string]codes.Code{"unknown": codes.NotFound, "broken": codes.Internal, "busy": codes.Unavailable}[request.Service]
	count("pricing", "grpc.health.v1.Health/Check", code != codes.OK && code != codes.NotFound)
	return &health.HealthCheckResponse{}, status.Error(code, request.Service)
}

// httpAndGRPC runs a gateway with otelhttp, which calls a server with otelgrpc.
func httpAndGRPC() {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	backend := grpc.NewServer(grpc.StatsHandler(otelgrpc.NewServerHandler(otelgrpc.WithTracerProvider(provider("pricing")))))
	health.RegisterHealthServer(backend, pricing{})
	go backend.Serve(listener)
	defer backend.GracefulStop()

	sdk := provider("gateway")
	client := health.NewHealthClient(must(grpc.NewClient(
		listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStatsHandler(otelgrpc.NewClientHandler(otelgrpc.WithTracerProvider(sdk))),
	)))
	routes := http.NewServeMux()
	routes.HandleFunc("GET /prices/{item}", func(response http.ResponseWriter, request *http.Request) {
		_, err := client.Check(request.Context(), &health.HealthCheckRequest{Service: request.PathValue("item")})
		// If pricing is busy, the gateway has a price in its cache.
		code := map[codes.Code]int{codes.OK: 200, codes.NotFound: 404, codes.Internal: 502, codes.Unavailable: 200}[status.Code(err)]
		count("gateway", request.Pattern, code >= 500)
		response.WriteHeader(code)
	})
	gateway := httptest.NewServer(otelhttp.NewHandler(routes, "gateway", otelhttp.WithTracerProvider(sdk)))
	defer gateway.Close()

	for range 4 {
		for _, item := range []string{"tea", "milk", "unknown", "broken", "busy"} {
			must(http.Get(gateway.URL + "/prices/" + item)).Body.Close()
		}
	}
}
