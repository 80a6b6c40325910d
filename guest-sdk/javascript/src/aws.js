// Lets the host sign the requests of AWS SDK v3 clients, so that the sink never has the credentials.

/** Headers that the host sets, and telemetry that would need a grant. */
const DROPPED = /^(host|authorization|amz-sdk-.*|x-amz-(date|content-sha256|security-token|user-agent))$/i;

/**
 * @param {string} rule The name of a `[signing.NAME]` section.
 * @returns {import('../index.js').AwsClientOptions}
 */
export function awsSigning(rule) {
  return {
    // The client does not call its signer without credentials.
    credentials: { accessKeyId: 'host', secretAccessKey: 'host' },
    signer: {
      async sign(request) {
        const headers = Object.entries(request.headers).filter(([name]) => !DROPPED.test(name));
        request.headers = { ...Object.fromEntries(headers), authorization: `{{sign:${rule}}}` };
        return request;
      },
    },
  };
}
