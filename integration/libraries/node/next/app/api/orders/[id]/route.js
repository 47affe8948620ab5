export async function GET(request, { params }) {
  const { id } = await params;
  if (id === "broken") throw new Error("no database");
  return Response.json({ id }, { status: { unknown: 404, busy: 503 }[id] ?? 200 });
}
