// Serves the page's files from this checkout, and passes questions on to a gateway: a change of the page needs no build.
//   node tools/page/serve.mjs [GATEWAY [PORT]]      127.0.0.1:7010 and 7999 if not given

import { createServer, request } from 'node:http';
import { readFile } from 'node:fs/promises';
import { basename, extname } from 'node:path';

const [gateway = '127.0.0.1:7010', port = 7999] = process.argv.slice(2);
const FOLDER = new URL('../../src/gateway/http/page/', import.meta.url);
const KINDS = { '.html': 'text/html; charset=utf-8', '.css': 'text/css', '.js': 'text/javascript' };
const [host, gatewayPort] = gateway.split(':');

async function file(path, answer) {
  const name = path.startsWith('/page/') ? basename(path) : 'index.html';
  try {
    const read = name => readFile(new URL(name, FOLDER), 'utf8');
    const before = name === 'page.css' ? await read('vendor/uPlot.min.css') : '';
    const text = name === 'uplot.js' ? `${await read('vendor/uPlot.iife.min.js')}export default uPlot;` : before + await read(name);
    answer.writeHead(200, { 'Content-Type': KINDS[extname(name)], 'Cache-Control': 'no-store' }).end(text);
  } catch {
    answer.writeHead(404).end();
  }
}

function passOn(asked, answer) {
  const { method, url, headers } = asked;
  const onward = request({ host, port: gatewayPort, method, path: url, headers: { ...headers, host: gateway, origin: `http://${gateway}` } }, given => {
    answer.writeHead(given.statusCode, given.headers);
    given.pipe(answer);
  });
  onward.on('error', () => answer.writeHead(502).end());
  asked.pipe(onward);
}

createServer((asked, answer) => {
  const { pathname } = new URL(asked.url, 'http://localhost');
  if (/^\/(v1|via)\//.test(pathname)) passOn(asked, answer);
  else file(pathname, answer);
}).listen(port, '127.0.0.1', () => console.log(`http://127.0.0.1:${port}/ shows ${gateway}`));
