extends: default
rules:
  line-length: {max: 140}
  document-start: disable
  braces: {max-spaces-inside: 1}
  comments: {min-spaces-from-content: 1}
  # Helm and kubectl indent sequences differently, so allow both styles.
  indentation: {spaces: 2, indent-sequences: whatever}
  empty-lines: {max: 1}
