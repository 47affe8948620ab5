literal: |
  first line
    indented line

  last line
literal_strip: |-
  no newline at the end
literal_keep: |+
  keeps newlines


folded: >
  these lines
  become one

  and this is
  another
folded_strip: >-
  one
  line
indented: |2
    two more spaces
plain over lines: this goes
  on and
  on
quoted over lines: "a line \
  continued
  with a space"
single: 'it''s
  folded'
escapes: "tab\tquote\"backslash\\nul\0bell\x07e\u0301 \U0001F600"
empty: ""
blank: ''
colon in text: a:b
hash in text: a#b
url: http://example.com/?a=b&c=d#f
