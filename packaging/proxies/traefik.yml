# For /etc/traefik, together with traefik-routes.yml. docs/operating/proxies.md is the guide.

global:
  checkNewVersion: false

entryPoints:
  queue:
    address: ":8443"
    http:
      # The name of a queue may have these characters. Some versions of Traefik refuse them by default.
      encodedCharacters:
        allowEncodedSlash: true
        allowEncodedBackSlash: true
        allowEncodedSemicolon: true
        allowEncodedPercent: true
        allowEncodedQuestionMark: true
        allowEncodedHash: true

providers:
  file:
    filename: /etc/traefik/traefik-routes.yml
