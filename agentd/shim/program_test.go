package shim_test

import (
	"math"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire/frame"
)

func TestExecutableFilesStartAsInAShell(t *testing.T) {
	for name, c := range map[string]struct {
		content string
		code    int
		cause   string
	}{
		"no #! line":          {"exit $1\n", 7, ""},
		"empty":               {"", 0, ""},
		"Windows line ends":   {"#!/bin/sh\r\nexit 0\r\n", 127, "carriage return"},
		"byte order mark":     {"\xef\xbb\xbf#!/bin/sh\n", 126, "byte order mark"},
		"missing interpreter": {"#!/no/python\n", 127, `its interpreter "/no/python"`},
		"foreign binary":      {"\x7fELF\x00\x00\x00\x00", 126, "another processor"},
	} {
		t.Run(name, func(t *testing.T) {
			file := t.TempDir() + "/program"
			if err := os.WriteFile(file, []byte(c.content), 0o700); err != nil {
				t.Fatal(err)
			}

			var exit frame.ExitStatus
			h := startSession(t, nil, file, "7")
			h.waitUntilIdle()

			record, err := os.ReadFile(h.cfg.SessionDir + "/" + shim.ExitFile)
			if err != nil || frame.ParseJSON(record, &exit) != nil {
				t.Fatalf("exit record: got record %s, error %v; want valid JSON", record, err)
			}
			if exit.Code != c.code || !strings.Contains(exit.StartError, c.cause) {
				t.Errorf("got record %s, want exit code %v and exit.StartError containing %q", record, c.code, c.cause)
			}
		})
	}
}

func TestBackgroundProcessCanWriteAfterTheSession(t *testing.T) { // R34
	dir := t.TempDir()
	const server = `(until [ -e "$1/go" ]; do [ -d "$1" ] || exit; sleep 0.05; done
		head -c 300000 /dev/zero && echo log >&2 && touch "$1/alive") &`
	h := startSession(t, nil, "sh", "-c", server, "sh", dir)
	h.waitUntilIdle()
	if err := os.WriteFile(dir+"/go", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	h.waitFor("the background process has written", func() bool {
		_, err := os.Stat(dir + "/alive")
		return err == nil
	})
}

func TestHangUpClosesInputAndOutput(t *testing.T) {
	hangUp := func(c *shim.Config) {
		c.HangUpOnDisconnect = true
		c.HasStdin = true
		c.OutputLimitBytes = 1 << 20
	}

	for _, program := range []string{"cat", "yes"} {
		t.Run(program, func(t *testing.T) {
			h := startSession(t, hangUp, program)
			nc := h.dial()
			defer nc.Close()

			frames := frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{ClientID: "c", InputWriterID: "w"})
			if _, err := nc.Write(frame.AppendOffset(frames, frame.Ack, math.MaxInt64)); err != nil {
				t.Fatal(err)
			}

			if kind, _, err := frame.NewReader(nc).Next(); err != nil || kind != frame.Attached {
				t.Fatalf("Next: got kind %c, error %v; want kind frame.Attached and no error", kind, err)
			}

			nc.Close()
			h.waitUntilIdle()
		})
	}
}
