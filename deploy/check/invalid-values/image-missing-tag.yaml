# error: either image.tag or image.digest is required
image: {tag: ""}
