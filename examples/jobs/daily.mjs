// Retries a daily job until it succeeds, and does not repeat it afterwards. See "Once a day" in docs/sdks/recipes.md.

export async function onceADay(broker, job, date, work) {
  if (!date) throw new TypeError(`${job} needs the date of its firing`);
  const mark = `${job}:${date}`;
  await broker.hold(job, async (ticket) => {
    if ((await broker.status(mark)).holders) return;
    await work(ticket, date);
    ticket.signal.throwIfAborted();
    await broker.hold(mark, { holdAtLeast: { hours: 24 } }, () => {});
  });
}
