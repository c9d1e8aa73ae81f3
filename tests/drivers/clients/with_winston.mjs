// Logs a burst through winston's HTTP transport, which opens a connection for each call and never retries.
import winston from "winston";

const { PORT, TOKEN, CALLS } = process.env;
const transport = new winston.transports.Http({ host: "127.0.0.1", port: Number(PORT), auth: { bearer: TOKEN } });
transport.on("warn", (error) => {
  console.error(error.message);
  process.exitCode = 1;
});
const logger = winston.createLogger({ transports: [transport] });

// Each event occurs twice, and both must be stored.
for (let call = 0; call < Number(CALLS); call++) {
  logger.info("signed in", { user: `u-${Math.floor(call / 2)}` });
}
