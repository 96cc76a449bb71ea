package installenv

import (
	"bufio"
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/system/promptlock"
	"fleet.example/fleet/core/text/textfile"
)

// HostKeyPrompt returns a function that asks the user to confirm a host key. The prompt shows the key and any
// evidence for or against it, such as a known_hosts entry. As in ssh, the user must answer "yes" or enter the
// key's fingerprint (R2).
func HostKeyPrompt(c *command.Call) func(context.Context, hostkey.SeenKey) (bool, error) {
	return func(ctx context.Context, m hostkey.SeenKey) (bool, error) {
		release, err := promptlock.Acquire(ctx, c.Stdin)
		if err != nil {
			return false, err
		}
		defer release()

		what := ""
		if m.IsJumpHost {
			what = "jump host "
		}

		if len(m.PinsToReplace) == 0 {
			c.Stderr.WithoutJSON().Printf("The host key of %s%s is not pinned yet:\n  %s\n", what, m.HostKeyID, hostkey.Describe(m.Key))
		} else {
			warnOfChangedKey(c, m)
		}

		for _, e := range m.KnownHostsEvidence {
			c.Stderr.WithoutJSON().Printf("  %s\n", e)
		}

		c.Stderr.WithoutJSON().Printf("Compare it with the key on the host. Does it match (yes/no/fingerprint)? ")
		for lines := bufio.NewScanner(textfile.WithContext(ctx, c.Stdin)); lines.Scan(); {
			words := strings.Fields(lines.Text()) // the user may paste a whole line of ssh-keygen -l output
			pasted := slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "SHA256:") })
			switch answer := strings.ToLower(strings.Join(words, " ")); {
			case answer == "" || answer == "n" || answer == "no":
				return false, nil
			case answer == "yes", pasted >= 0 && hostkey.HasFingerprint(words[pasted], m.Key):
				return true, nil
			case pasted >= 0:
				c.Stderr.WithoutJSON().Printf("That fingerprint does not match. On the host, run: ssh-keygen -lf %s\n", hostkey.DefaultSSHDKeyPath(m.Key))
			}
			c.Stderr.WithoutJSON().Printf("Please type yes, no or the fingerprint: ")
		}

		return false, ctx.Err()
	}
}

func warnOfChangedKey(c *command.Call, m hostkey.SeenKey) {
	out := c.Stderr.WithoutJSON()
	out.Printf("WARNING: the host key of %s has changed.\nUnless the host was reinstalled, someone may be intercepting your connection.\n", m.HostKeyID)
	for _, pin := range m.PinsToReplace {
		out.Printf("  old: %s %s\n", pin.Type, pin.Fingerprint)
	}
	out.Printf("  new: %s\n", hostkey.Describe(m.Key))
}
