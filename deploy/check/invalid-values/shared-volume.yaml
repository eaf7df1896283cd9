# error: value must be one of 'ReadWriteOnce', 'ReadWriteOncePod'
persistence: {accessModes: [ReadWriteMany]}
