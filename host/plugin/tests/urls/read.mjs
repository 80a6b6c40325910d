// Prints what Node makes of each URL in the JSON list `URLS`: server and path, or null.

const read = (text) => {
  try {
    const { protocol, hostname, port, pathname, search } = new URL(text);
    const isHttp = ['http:', 'https:'].includes(protocol);
    const usual = protocol === 'http:' ? '80' : '443';
    return isHttp ? [`${protocol}//${hostname}:${port || usual}`, pathname + search] : null;
  } catch {
    return null;
  }
};

console.log(JSON.stringify(JSON.parse(process.env.URLS).map(read)));
