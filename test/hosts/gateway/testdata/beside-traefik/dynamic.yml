http:
  middlewares:
    hardened:
      chain: {middlewares: [headers, staff]}
    headers:
      headers:
        frameDeny: true
        contentTypeNosniff: true
        stsSeconds: 3600
        stsIncludeSubdomains: true
        referrerPolicy: same-origin
        customRequestHeaders: {X-Site: ours, X-Debug: ""}
        customResponseHeaders: {X-Powered-By: ""}
    staff:
      basicAuth:
        users: ["ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="]
        realm: staff
        removeHeader: true
        headerField: X-User
    stamp:
      headers:
        customResponseHeaders: {X-Entry-Point: secure}
