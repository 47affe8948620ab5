plain: 1
"quoted": 2
'single': 3
with space: 4
with.dot: 5
with/slash: 6
with:colon: 7
"with: colon": 8
"with # hash": 9
1: number
1.5: float
true: boolean
no: word
null_like: ~
"": empty key
ключ: unicode
"\u00e9": escape
-x: 11
a: {b: {c: {d: [{e: [[[]]]}]}}}
