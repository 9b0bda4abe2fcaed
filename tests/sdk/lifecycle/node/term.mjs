import { TicketBroker } from '../../../../bindings/node/index.mjs';
import { CASE, KEY, clientOptions, exitOnSigterm, go, lease, work } from './work.mjs';

const broker = new TicketBroker(clientOptions);
const elector = broker.elector(KEY, 'subject', { lease }, (ticket) => work(ticket)).start();
exitOnSigterm(broker);
if (CASE === 'cancel') await go().then(() => elector.stop());
