// Preloaded into a worker, so that the provider's name has two addresses.
const dns = require('node:dns');

const { lookup } = dns;
const addresses = ['127.0.0.1', '127.0.0.2'].map((address) => ({ address, family: 4 }));
dns.lookup = (name, ...rest) => (name === 'mail.test' ? process.nextTick(rest.at(-1), null, addresses) : lookup(name, ...rest));
