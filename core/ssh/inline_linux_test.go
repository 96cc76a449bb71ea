package ssh_test

import (
	"os"
	"path/filepath"
	"testing"

	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

func TestLoginTravelsInCommandLineUnlessPathNeedsQuotes(t *testing.T) { // R32
	const agentd = "#!/bin/sh\nif grep -q current/agentd /proc/$3/cmdline; then echo fa_at_once; else echo fa_later; fi\n"
	s := server(t, "MaxSessions 1\n")
	for name, want := range map[string]string{"plain": "fa_at_once", "two words": "fa_later", "it's$HOME!": "fa_later"} {
		data := filepath.Join(t.TempDir(), name)
		if err := os.MkdirAll(data+"/current", 0o700); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(data+"/current/agentd", []byte(agentd), 0o700); err != nil {
			t.Fatal(err)
		}

		c := operator(t, s).confirmed(t)
		token, err := fleetssh.NewAgentdDialer(c, agentpath.Dirs{Data: data, Runtime: data}, "", t.Logf).MintLoginEnvToken(t.Context())
		if err != nil || token.Reveal() != want {
			t.Errorf("%s: got %q and %v, want %s", name, token.Reveal(), err, want)
		}

		if out, err := c.RunForOutput(t.Context(), hostshell.Script{Body: "echo next"}); err != nil || string(out) != "next\n" {
			t.Errorf("%s: the next script gives %q and %v", name, out, err)
		}
	}
}
