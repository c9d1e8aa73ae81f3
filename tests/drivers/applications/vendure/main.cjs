// Vendure with default settings: generate and run its migration, then sell and delete through its two APIs.
// The database comes from PGHOST and its like. The program prints what it sees, without generated ids.

process.env.VENDURE_DISABLE_TELEMETRY = "true"; // Tests send nothing beyond this machine.

const fs = require("node:fs");
const path = require("node:path");
const vendure = require("@vendure/core");
const { populateInitialData } = require("@vendure/core/cli");

const print = console.log;
console.log = console.error; // Vendure prints paths and times.

const migrations = path.resolve("migrations");
const config = {
  apiOptions: { hostname: "127.0.0.1", port: 0 },
  authOptions: { tokenMethod: "bearer", requireVerification: false },
  dbConnectionOptions: {
    type: "postgres",
    logging: false,
    database: process.env.PGDATABASE,
    migrations: [path.join(migrations, "*.js")],
  },
  paymentOptions: { paymentMethodHandlers: [vendure.dummyPaymentHandler] },
  logger: new vendure.DefaultLogger({ level: vendure.LogLevel.Error }),
};

// Vendure writes TypeScript, whose only types are in the lines that these patterns match.
function compile(file) {
  const source = fs
    .readFileSync(file, "utf8")
    .replace(/^import .*$/m, "")
    .replace(/export class (\w+) implements MigrationInterface/, "exports.$1 = class $1")
    .replace(/public async (\w+)\(queryRunner: QueryRunner\): Promise<any>/g, "async $1(queryRunner)");
  fs.writeFileSync(file.replace(/\.ts$/, ".js"), source);
  return source;
}

async function migrate(name) {
  const file = await vendure.generateMigration(config, { name, outputDir: migrations });
  const statements = file ? compile(file).split("async down")[0].match(/queryRunner\.query/g) : [];
  print(name, statements.length, (await vendure.runMigrations(config)).length);
}

function api(url) {
  let token;
  return async (query) => {
    const headers = { "content-type": "application/json", ...(token && { authorization: `Bearer ${token}` }) };
    const response = await fetch(url, { method: "POST", headers, body: JSON.stringify({ query }) });
    token = response.headers.get("vendure-auth-token") ?? token;
    const { data, errors } = await response.json();
    const [result] = Object.values(data ?? {});
    if (errors || result?.errorCode) throw new Error(`${query}: ${JSON.stringify(errors ?? result)}`);
    print(JSON.stringify(data, (key, value) => (key === "id" ? undefined : value)));
    return result;
  };
}

const named = (name) => `translations: [{ languageCode: en, name: "${name}" }]`;
const ERROR = "... on ErrorResult { errorCode message }";
const ORDER = `{ ... on Order { id state totalWithTax lines { id quantity productVariant { sku } } } ${ERROR} }`;

async function stock(admin) {
  await admin(`mutation { login(username: "superadmin", password: "superadmin") { __typename ${ERROR} } }`);
  const facet = await admin(`mutation { createFacet(input: { code: "kind", isPrivate: false, ${named("Kind")},
    values: [{ code: "drink", ${named("Drink")} }] }) { id values { id code } } }`);
  const products = [];
  for (const [name, price] of [["tea", 450], ["coffee", 799], ["cocoa", 520]]) {
    const product = await admin(`mutation { createProduct(input: { facetValueIds: [${facet.values[0].id}],
      translations: [{ languageCode: en, name: "${name}", slug: "${name}", description: "" }] }) { id name } }`);
    const [variant] = await admin(`mutation { createProductVariants(input: [{ productId: ${product.id},
      sku: "${name}", price: ${price}, stockOnHand: 10, trackInventory: TRUE, ${named(name)} }]) { id priceWithTax } }`);
    products.push({ id: product.id, variant: variant.id });
  }
  return { facet, products };
}

async function buy(shop, products) {
  await shop(`{ products(options: { sort: { name: DESC }, take: 2, filter: { name: { contains: "CO" } } })
    { totalItems items { name variants { priceWithTax stockLevel } } } }`);
  await shop(`mutation { registerCustomerAccount(input: { emailAddress: "zoe@example.com", firstName: "Zoë",
    lastName: "Doe", password: "a long word" }) { __typename ${ERROR} } }`);
  await shop(`mutation { login(username: "zoe@example.com", password: "a long word") { __typename ${ERROR} } }`);
  const add = (each) => shop(`mutation { addItemToOrder(productVariantId: ${each.variant}, quantity: 2) ${ORDER} }`);
  await add(products[0]);
  await shop(`mutation { removeAllOrderLines ${ORDER} }`);
  let order;
  for (const each of products) order = await add(each);
  await shop(`mutation { removeOrderLine(orderLineId: ${order.lines[1].id}) ${ORDER} }`);
  await shop(`mutation { adjustOrderLine(orderLineId: ${order.lines[0].id}, quantity: 3) ${ORDER} }`);
  await shop(`mutation { setOrderShippingAddress(input: { streetLine1: "1 Main St", countryCode: "DE" }) ${ORDER} }`);
  const [method] = await shop("{ eligibleShippingMethods { id name priceWithTax } }");
  await shop(`mutation { setOrderShippingMethod(shippingMethodId: [${method.id}]) ${ORDER} }`);
  await shop(`mutation { transitionOrderToState(state: "ArrangingPayment") ${ORDER} }`);
  return shop(`mutation { addPaymentToOrder(input: { method: "card", metadata: {} }) ${ORDER} }`);
}

async function shipAndDelete(admin, order, { facet, products }) {
  const lines = order.lines.map((each) => `{ orderLineId: ${each.id}, quantity: ${each.quantity} }`);
  await admin(`mutation { addFulfillmentToOrder(input: { lines: [${lines}], handler: { code: "manual-fulfillment",
    arguments: [{ name: "method", value: "post" }, { name: "trackingCode", value: "1" }] } })
    { ... on Fulfillment { state } ${ERROR} } }`);
  const group = await admin(`mutation { createCustomerGroup(input: { name: "regulars" }) { id name } }`);
  const { items } = await admin("{ customers { items { id firstName orders { totalItems } } } }");
  await admin(`mutation { addCustomersToGroup(customerGroupId: ${group.id}, customerIds: [${items[0].id}]) { name } }`);
  const draft = await admin("mutation { createDraftOrder { id state } }");
  await admin(`mutation { addItemToDraftOrder(orderId: ${draft.id},
    input: { productVariantId: ${products[0].variant}, quantity: 1 }) ${ORDER} }`);
  for (const call of [
    `deleteDraftOrder(orderId: ${draft.id})`,
    `deleteCustomerGroup(id: ${group.id})`,
    `deleteFacet(id: ${facet.id}, force: true)`,
    `deleteProduct(id: ${products[1].id})`,
    `deleteCustomer(id: ${items[0].id})`,
  ]) {
    const { result, message } = await admin(`mutation { ${call} { result message } }`);
    if (result !== "DELETED") throw new Error(`${call}: ${message}`);
  }
  await admin(`{ productVariants(options: { sort: { sku: ASC } })
    { items { sku stockLevels { stockOnHand stockAllocated } product { facetValues { code } } } } }`);
  await admin(`{ orders { items { state totalWithTax payments { state amount } history { totalItems } } } }`);
  await admin("mutation { logout { success } }");
}

async function secondsOf(work) {
  const began = performance.now();
  await work();
  return (performance.now() - began) / 1000;
}

async function timePages(admin, shop, { products }) {
  const seconds = {};
  for (const [title, request] of Object.entries({
    "list of products": () => shop("{ products { items { name variants { priceWithTax stockLevel } } } }"),
    "list of orders": () => admin("{ orders { items { state totalWithTax lines { quantity } } } }"),
    "adding to an order": () =>
      shop(`mutation { addItemToOrder(productVariantId: ${products[1].variant}, quantity: 1) ${ORDER} }`),
  })) {
    const times = [];
    while (times.length < 9) times.push(await secondsOf(request));
    seconds[title] = times.sort((a, b) => a - b)[4];
  }
  return seconds;
}

async function main() {
  const migration = await secondsOf(() => migrate("first"));
  await migrate("unchanged");
  const app = await vendure.bootstrap(config);
  await populateInitialData(app, {
    defaultLanguage: "en",
    defaultZone: "Europe",
    countries: [{ name: "Germany", code: "DE", zone: "Europe" }],
    taxRates: [{ name: "Standard", percentage: 19 }],
    shippingMethods: [{ name: "Post", price: 500 }],
    paymentMethods: [
      { name: "card", handler: { code: "dummy-payment-handler", arguments: [{ name: "automaticSettle", value: "true" }] } },
    ],
    collections: [],
  });
  const url = await app.getUrl();
  const admin = api(`${url}/admin-api`);
  const stocked = await stock(admin);
  const shop = api(`${url}/shop-api`);
  const order = await buy(shop, stocked.products);
  if (process.argv[2] === "time") print(JSON.stringify({ migration, ...(await timePages(admin, shop, stocked)) }));
  else await shipAndDelete(admin, order, stocked);
  await app.close();
}

main().then(
  () => process.exit(),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
