"""FastMCP behind the ASGI instrumentation. A tool that fails gives HTTP 200, and a failed server span inside it."""

import json
import logging
import time

from fastmcp import FastMCP
from fastmcp.exceptions import ToolError
from harness import call, count, provider, serving
from opentelemetry import trace
from opentelemetry.instrumentation.asgi import OpenTelemetryMiddleware

trace.set_tracer_provider(provider("tools"))
logging.disable()
tools = FastMCP("tools")


@tools.tool
def search(city: str) -> str:
    time.sleep(0.01)
    count("tools", False)
    return f"three hotels in {city}"


@tools.tool
def book(city: str) -> str:
    count("tools", True)
    raise ToolError("the booking system is down")


@tools.tool
def cancel(city: str) -> str:
    count("tools", True)
    raise KeyError(city)


with serving(OpenTelemetryMiddleware(tools.http_app(stateless_http=True))) as address:
    headers = {"Content-Type": "application/json", "Accept": "application/json, text/event-stream"}

    def ask(method: str, **parameters: object) -> None:
        message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}
        assert call(f"http://{address}/mcp", json.dumps(message).encode(), headers) == 200

    for _ in range(5):
        for tool in ("search", "search", "book", "cancel"):
            ask("tools/call", name=tool, arguments={"city": "Oslo"})
        # FastMCP answers these itself.
        ask("tools/list")
        count("tools", False)
        assert call(f"http://{address}/unknown") == 404
        count("tools", False)
