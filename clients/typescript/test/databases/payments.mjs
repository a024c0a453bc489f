// The two sides of a payment that is confirmed while its saga compensates.

import { outgoing, Receiver } from "message-hub";
import { deliver } from "message-hub/testing";

/** `run(tx, sql)` runs a statement, and resolves to the first column of its rows. */
export function payments(database, run) {
  async function refundIfPaid(_, tx) {
    await run(tx, "INSERT INTO effects SELECT 'refunded' FROM effects WHERE name = 'paid'");
  }

  const receiver = new Receiver({ database })
    .on("with once", database.once(refundIfPaid))
    .on("without once", (message) => database.transaction((tx) => refundIfPaid(message, tx)));

  return {
    compensate: (type, id) =>
      deliver(receiver, type, null, { saga: { id, step: "pay", phase: "compensation", waits: true } }),

    /** Resolves to whether the signal was in time. */
    async confirm(tx, id) {
      try {
        await outgoing(tx).signalSaga("pay", { id, value: "ch_1" });
      } catch (error) {
        if (error.name !== "SagaStepCompensated") throw error;
        await run(tx, "INSERT INTO effects VALUES ('returned')");
        return false;
      }
      await run(tx, "INSERT INTO effects VALUES ('paid')");
      return true;
    },
  };
}
