windows: 1
lines:
  - a
  - "b"
text: |
  x
  y
