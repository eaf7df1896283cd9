# error: image.repository is required
image: {repository: ""}
