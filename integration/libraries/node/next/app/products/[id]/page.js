import { notFound } from "next/navigation";

export default async function Product({ params }) {
  const { id } = await params;
  if (id === "unknown") notFound();
  if (id === "broken") throw new Error("no database");
  return `product ${id}`;
}
