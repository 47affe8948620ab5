// A gRPC server and its client for OpenTelemetry's Java agent. A request names the status of its response. See ../run.py.

import io.grpc.CallOptions;
import io.grpc.MethodDescriptor;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.Status.Code;
import io.grpc.StatusRuntimeException;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import java.io.ByteArrayInputStream;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Scanner;

public class Stock {
  static final List<Code> ANSWERS = List.of(Code.OK, Code.NOT_FOUND, Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED);
  // For UNKNOWN, the handler throws.
  static final List<Code> FAILURES = List.of(Code.INTERNAL, Code.UNAVAILABLE, Code.UNKNOWN);

  static class Codes implements MethodDescriptor.Marshaller<Code> {
    public InputStream stream(Code code) {
      return new ByteArrayInputStream(code.name().getBytes());
    }

    public Code parse(InputStream stream) {
      return Code.valueOf(new Scanner(stream).next());
    }
  }

  static void reserve(Code code, StreamObserver<Code> response) {
    System.out.println("{\"service\": \"stock\", \"endpoint\": \"shop.Stock/Reserve\", \"failed\": %b}"
        .formatted(FAILURES.contains(code)));
    switch (code) {
      case OK -> {
        response.onNext(code);
        response.onCompleted();
      }
      case UNKNOWN -> throw new IllegalStateException("no database");
      default -> response.onError(Status.fromCode(code).asException());
    }
  }

  public static void main(String[] arguments) throws Exception {
    java.util.logging.LogManager.getLogManager().reset();
    var method = MethodDescriptor.newBuilder(new Codes(), new Codes())
        .setType(MethodDescriptor.MethodType.UNARY).setFullMethodName("shop.Stock/Reserve").build();
    var service = ServerServiceDefinition.builder("shop.Stock").addMethod(method, ServerCalls.asyncUnaryCall(Stock::reserve));
    var server = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0)).addService(service.build()).build().start();
    var channel = NettyChannelBuilder.forAddress("127.0.0.1", server.getPort()).usePlaintext().build();
    for (var codes : List.of(ANSWERS, FAILURES, ANSWERS, FAILURES, ANSWERS, FAILURES)) {
      for (var code : codes) {
        try {
          ClientCalls.blockingUnaryCall(channel, method, CallOptions.DEFAULT, code);
        } catch (StatusRuntimeException error) {
          if (error.getStatus().getCode() != code) throw error;
        }
      }
    }
    channel.shutdown();
    server.shutdown().awaitTermination();
  }
}
