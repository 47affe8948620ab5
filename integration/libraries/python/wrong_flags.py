"""An SDK whose server spans say that their remote parent is local, as PHP's did.

Here a propagator causes that in the real SDK for Python. The health check has no parent.
"""

from collections.abc import Callable
from typing import Any

from harness import call, count, provider, serving
from opentelemetry import propagate, trace
from opentelemetry.context import Context
from opentelemetry.instrumentation.asgi import OpenTelemetryMiddleware
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator


class LocalParents(TraceContextTextMapPropagator):
    def extract(self, *arguments: Any, **keywords: Any) -> Context:
        context = super().extract(*arguments, **keywords)
        parent = trace.get_current_span(context).get_span_context()
        if not parent.is_valid:
            return context
        local = trace.SpanContext(parent.trace_id, parent.span_id, is_remote=False, trace_flags=parent.trace_flags)
        return trace.set_span_in_context(trace.NonRecordingSpan(local), context)


async def shop(scope: dict[str, Any], _receive: Any, send: Callable[..., Any]) -> None:
    if scope["type"] == "http":
        status = {"/health": 200, "/pay": 500}[scope["path"]]
        count("shop", status >= 500, endpoint=f"GET {scope['path']}")
        await send({"type": "http.response.start", "status": status})
        await send({"type": "http.response.body"})


propagate.set_global_textmap(LocalParents())
web = provider("web").get_tracer("web")
with serving(OpenTelemetryMiddleware(shop, tracer_provider=provider("shop"), exclude_spans=["send"])) as address:
    call(f"http://{address}/health")
    for number in range(20):
        # Every second caller sends no spans of its own.
        headers = {"traceparent": f"00-{number + 1:032x}-{number + 1:016x}-01"}
        if number % 2:
            call(f"http://{address}/pay", headers=headers)
            continue
        with web.start_as_current_span("GET", kind=trace.SpanKind.CLIENT) as span:
            propagate.inject(headers)
            span.set_attribute("http.response.status_code", call(f"http://{address}/pay", headers=headers))
            span.set_status(trace.StatusCode.ERROR)
