/** Names of logs: "<cluster>/<ledger>", with ".<id>" if a deleted ledger had the name. */

export function clusterOf(origin: string): string {
  return origin.slice(0, Math.max(0, origin.lastIndexOf("/")));
}

export function ledgerOf(origin: string): string {
  return origin.slice(origin.lastIndexOf("/") + 1).replace(/^([^.]+)\.[0-9a-f]{32}$/, "$1");
}
