export { type Fingerprint, fingerprint, observeBody, parseKey } from './request.js';
export { type HttpResponse, problem } from './response.js';
