# error: at '/image/tag': got number, want string
image: {tag: 1.10}
