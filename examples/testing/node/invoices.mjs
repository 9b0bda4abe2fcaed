/** Sends an invoice, unless another worker is sending it. */
export async function send(broker, number, mail) {
  const attempt = await broker.tryHold(`invoice:${number}`, () => mail(number));
  return !attempt.skipped;
}
