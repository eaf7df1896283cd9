# error: at '/persistence/initialVoters': value must be one of 1, 3, 5
persistence: {initialVoters: 2}
