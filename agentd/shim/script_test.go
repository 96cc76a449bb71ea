package shim

import (
	"strings"
	"testing"
)

func FuzzInterpreter(f *testing.F) {
	for _, seed := range []string{"", "#!", "#!/bin/sh -e -u\n", "#! \t/bin/sh\r\n", "#!\x00", "#!" + strings.Repeat("x", 300)} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, script []byte) {
		argv, err := parseShebang(script)
		if err != nil {
			return
		}
		line := strings.Join(argv, " ")
		if len(argv) > 2 || argv[0] == "" || len(line) > maxInterpreterLine || strings.ContainsAny(line, "\x00\r\n") {
			t.Errorf("got %q", argv)
		}
	})
}
