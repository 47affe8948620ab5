%YAML 1.2
---
# leading comment

a: 1 # trailing
# between
b: # after a key
  - x   # item
  # inside
  - y

  - z
c: {d: e, # in flow
    f: g}
"h": "#not a comment"   # comment
...
