# error: persistence.enabled is for clusters without a database
persistence: {enabled: true}
