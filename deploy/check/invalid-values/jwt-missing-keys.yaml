# error: kubectl create configmap shop-issuer -n prod --from-file=keys.json=keys.json
auth: {jwt: {issuer: "https://id.example.org", audiences: [shop]}}
