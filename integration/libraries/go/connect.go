package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"

	"connectrpc.com/connect"
	"connectrpc.com/otelconnect"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const procedure = "/shop.Cart/Add"

// connectInHTTP runs two servers with otelconnect. That of "cart" is inside otelhttp, so it has two server spans for each
// request. With gRPC-Web, the outer one has the status 200 even if the call fails. A request names the code of its error.
func connectInHTTP() {
	for _, service := range []string{"cart", "wishlist"} {
		sdk := provider(service)
		add := func(_ context.Context, request *wrapperspb.UInt32Value) (*wrapperspb.UInt32Value, error) {
			code := connect.Code(request.Value)
			count(service, "", code == connect.CodeInternal || code == connect.CodeUnavailable)
			if code != 0 {
				return nil, connect.NewError(code, errors.New("not added"))
			}
			return request, nil
		}
		tracing := must(otelconnect.NewInterceptor(otelconnect.WithTracerProvider(sdk)))
		var handler http.Handler = connect.NewUnaryHandlerSimple(procedure, add, connect.WithInterceptors(tracing))
		if service == "cart" {
			handler = otelhttp.NewHandler(handler, service, otelhttp.WithTracerProvider(sdk))
		}
		server := httptest.NewServer(handler)
		defer server.Close()

		for _, protocol := range []connect.ClientOption{connect.WithProtoJSON(), connect.WithGRPCWeb()} {
			client := connect.NewClient[wrapperspb.UInt32Value, wrapperspb.UInt32Value](server.Client(), server.URL+procedure, protocol)
			for _, code := range []connect.Code{0, 0, 0, connect.CodeNotFound, connect.CodeInvalidArgument, connect.CodeInternal, connect.CodeUnavailable} {
				client.CallUnary(context.Background(), connect.NewRequest(wrapperspb.UInt32(uint32(code))))
			}
		}
	}
}
