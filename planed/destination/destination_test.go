package destination

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func webhookFor(customer string) Destination {
	labels := wire.Selector{{Key: "customer", Value: customer}}
	return Destination{Labels: labels, Webhook: secret.FromString("http://127.0.0.1/" + customer)}
}

func TestOrderOfLabelsDoesNotMatter(t *testing.T) {
	labels, err := ParseLabels("site!=lab,customer==b,customer=b")
	if got, want := (Destination{Labels: labels}).Selector(), "customer=b,site!=lab"; err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestFileHoldsMaxCountDestinations(t *testing.T) {
	var all []Destination
	for i := range MaxCount {
		all = append(all, webhookFor(fmt.Sprint(i)))
	}

	text, err := Encode(all)
	if got, decodeErr := decode(text); err != nil || decodeErr != nil || !reflect.DeepEqual(got, all) {
		t.Errorf("got %d destinations, %v, %v; want the same %d", len(got), err, decodeErr, len(all))
	}
	if _, err := Encode(append(all, webhookFor("more"))); err == nil {
		t.Error("one more is accepted")
	}
}

func TestBadFileIsRefusedWithoutItsSecret(t *testing.T) {
	for name, text := range map[string]string{
		"no JSON":        `lentils`,
		"no selector":    `[{"webhook": "lentils"}]`,
		"swapped fields": `[{"for": "lentils", "webhook": "a=b"}]`,
		"no recipient":   `[{"for": "a=b"}]`,
		"no mail server": `[{"for": "a=b", "mail_to": "b@example.com", "netrc": "lentils"}]`,
		"repeated":       `[{"for": "a=b,c=d", "webhook": "lentils"}, {"for": "c=d,a=b", "webhook": "lentils"}]`,
	} {
		if _, err := decode([]byte(text)); err == nil || strings.Contains(err.Error(), "lentils") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestNewRecipientGetsNewState(t *testing.T) {
	before, after := webhookFor("b"), webhookFor("b")
	after.Webhook = secret.FromString("http://127.0.0.1/other")
	if before.StateID() == after.StateID() {
		t.Error("the new webhook would get the returns of outages that it was not told of")
	}
}

func TestMailUsesOnlyItsOwnLogin(t *testing.T) {
	dir := t.TempDir()
	const curl = "#!/bin/sh\ncat >/dev/null; for a; do [ \"$last\" != --netrc-file ] || cat \"$a\"; last=$a; done\n"
	if err := programs.WriteExecutable(filepath.Join(dir, "curl"), []byte(curl)); err != nil {
		t.Fatal(err)
	}
	inherited := []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "FLEET_SUMMARY=test", "NOTIFY_NETRC=" + filepath.Join(dir, "curl")}

	for _, login := range []string{"", "machine mail login b password \"$HOME `id` \\\\\"\nEND"} {
		d := Destination{MailTo: "b@example.com", MailFrom: "ops@example.com", SMTPURL: "smtp://127.0.0.1", Netrc: secret.FromString(login)}
		argv, env := d.Command(inherited)
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Env = env

		if got, err := cmd.CombinedOutput(); err != nil || strings.TrimSpace(string(got)) != login {
			t.Errorf("curl got the login %q, %v; want %q", got, err, login)
		}
		if slices.ContainsFunc(argv, func(arg string) bool { return strings.Contains(arg, "login b") }) {
			t.Error("the login is in an argument")
		}
	}
}

func FuzzNoDestinationGetsEverything(f *testing.F) {
	f.Add(`[{"for": "customer=b", "webhook": "http://127.0.0.1/"}]`)
	f.Add(`[{"for": "", "mail_to": "a", "mail_from": "b", "smtp": "c"}]`)
	f.Fuzz(func(t *testing.T, text string) {
		all, _ := decode([]byte(text))
		if slices.ContainsFunc(all, func(d Destination) bool { return len(d.Labels) == 0 }) {
			t.Errorf("%q has a destination without labels", text)
		}
	})
}

func TestErrorsOmitHostOfWebhook(t *testing.T) {
	d := Destination{Webhook: secret.FromString("https://token.hooks.example/x")}
	if got := d.HideRecipient(errors.New("curl: Could not resolve host: token.hooks.example")); strings.Contains(got.Error(), "token") {
		t.Errorf("got %q", got)
	}
}
