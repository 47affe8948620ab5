"""FastAPI with its instrumentation: routes, and WebSockets, whose server span lasts as long as the connection."""

import time

from fastapi import FastAPI, HTTPException, WebSocket
from harness import call, count, provider, serving
from opentelemetry import trace
from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor
from websockets.sync.client import connect

trace.set_tracer_provider(provider("chat"))
chat = FastAPI()


@chat.get("/rooms/{room}")
def read_room(room: int) -> str:
    count("chat", room > 2, endpoint="GET /rooms/{room}")
    if room == 2:
        raise HTTPException(404)
    if room == 3:
        raise HTTPException(503)
    if room == 4:
        raise KeyError(room)
    return "a room"


@chat.websocket("/live")
async def live(socket: WebSocket) -> None:
    await socket.accept()
    async for text in socket.iter_text():
        await socket.send_text(text)
    count("chat", False, endpoint="HTTP /live", long_lived=True)


FastAPIInstrumentor.instrument_app(chat)
with serving(chat) as address:
    for room in [1, 1, 2, 3, 4] * 4:
        call(f"http://{address}/rooms/{room}")
    for _ in range(2):
        with connect(f"ws://{address}/live") as client:
            for _ in range(3):
                client.send("hello")
                client.recv()
                time.sleep(0.5)
