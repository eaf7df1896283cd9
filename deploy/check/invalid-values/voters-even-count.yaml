# error: at '/cluster/initialVoters': value must be one of 1, 3, 5
cluster: {initialVoters: 2}
