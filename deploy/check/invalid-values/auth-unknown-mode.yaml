# error: at '/auth/mode': value must be one of 'enforce', 'audit'
auth: {mode: "off"}
