package fanout

import "testing"

func TestOutputCannotOverwriteItsPrefix(t *testing.T) { // R2
	for line, want := range map[string]string{
		"plain\ttext, ä\n":            "m: plain\ttext, ä\n",
		"from Windows\r\n":            "m: from Windows\r\n",
		"10%\r20%\x1b[K":              "m: 10%\rm: 20%\x1b[K\n",
		"\rdb: ok\n":                  "m: \rm: db: ok\n",
		"\b\b\bdb: ok\n":              `m: \x08\x08\x08db: ok` + "\n",
		"\x1b[1A\x1b[2K\u009bHdb\n":   `m: \x1b[1A\x1b[2K\u009bHdb` + "\n",
		"\x1b[1;31mred\x1b[0m text\n": "m: \x1b[1;31mred\x1b[0m text\n",
		"\x1b[8mhidden\n":             "m: \x1b[8mhidden\x1b[m\n",
		"cut \x1b[3":                  `m: cut \x1b[3` + "\n",
	} {
		if got := string(prefixRenderer("m")(nil, []byte(line))); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}
