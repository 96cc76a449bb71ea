//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// wipeHost leaves what a rebuild would: no agents, no files of releases, and a new host key.
const wipeHost = `set -e
for account in dana app; do
  systemctl stop user@$(id -u $account)
  rm -rf /home/$account/.local /home/$account/.config /home/$account/secret
  systemctl start user@$(id -u $account)
done
rm /etc/ssh/ssh_host_ed25519_key*
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub`

func TestRebuildRecipesWork(t *testing.T) {
	t.Parallel()
	r := newGuideReader(t)
	box := r.host(lab.HostSpec{Name: "box1", From: []string{"laptop"}, Accounts: []lab.Account{{Name: "dana"}, {Name: "app"}}})
	server := r.namedServer(false, map[string]*lab.Host{"box1": box})
	r.sh(r.laptop, "dana", newSSHKey)
	r.authorize(box, "dana")
	r.authorize(server, "dana")
	r.allowSudo(server)
	r.answer("fleet setup", "fleet setup --yes --fingerprint "+r.fingerprint(server))
	r.wants("dana", r.script("start", "1. Set up the server"))

	page := r.guide("machines", "'app-[1-3]'", "app-1")
	install := r.sectionCommands(page, "As yourself")
	installed := r.sectionBlocks(page, "Rebuild or destroy an installed host")
	admit := r.sectionBlocks(page, "From CI, Terraform or cloud-init")
	admitted := r.sectionBlocks(page, "Rebuild or destroy an admitted host")

	join := func(changes bool) {
		r.wants("dana", "cp admissions/app-1.admission .")
		r.carry("app-1.admission", r.laptop, box, "app")
		if got, want := r.typesOn(box, "app", admit[1]+" --json"), fmt.Sprintf(`"changed": %v`, changes); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	wantSecrets := func() {
		r.nothing(box, "root", "grep -qs web /home/dana/secret && grep -qs app /home/app/secret || echo a release is missing")
	}

	r.wants("dana", "ssh-keyscan -T 120 box1.example.net >.ssh/known_hosts; echo box1.example.net name=web-1 label.env=prod >hosts.txt")
	r.wants("dana", install)
	r.wants("dana", `mkdir secrets; echo web >secrets/web-1; echo app >secrets/env=prod; echo 'cp "$FLEET_EACH" ~/secret' >deploy.sh
fleet run -l env=prod --release till=v1 --each secrets --script deploy.sh`)
	r.wants("dana", admit[0], "fleet release sync")
	r.carry("fleet-join.sh", r.laptop, box, "app")
	join(true)
	r.wants("dana", admit[2])
	wantSecrets()

	join(false)
	if said := r.typesOn(box, "app", admit[1]); strings.Contains(said, "host audience") {
		t.Errorf("a repeated join asks for the audience: %s", said)
	}

	for range 2 {
		fingerprint := strings.Fields(r.sh(box, "root", wipeHost))[1]
		r.wants("dana", strings.Replace(installed[0], "SHA256:Qm4c…", fingerprint, 1))

		const hint = "if you rebuilt this host: fleet admit app-1 --replace"
		if said := r.typesOn(box, "app", "! "+admit[1]); !strings.Contains(said, hint) {
			t.Errorf("with the spent admission: got %q, want %q", said, hint)
		}

		r.wants("dana", admitted[0])
		join(true)
		r.wants("dana", admitted[1])
		wantSecrets()
	}

	const list = "fleet ls --jsonl | jq -c '[.id, .name, .labels]'"
	before := r.typesOn(r.laptop, "dana", list)
	r.wants("dana", strings.Join([]string{"rm -r admissions", install, admit[0], admit[2], admitted[1]}, "\n"))
	if after := r.typesOn(r.laptop, "dana", list); after != before || len(strings.Fields(after)) != 2 {
		t.Errorf("after a rerun: got %s, want two machines, as in %s", after, before)
	}

	if said := r.typesOn(r.laptop, "dana", "fleet install --hosts hosts.txt -q; fleet install box1.example.net -q"); said != "" {
		t.Errorf("a quiet install printed %q", said)
	}
	r.wants("dana", "! echo nobody@box1.example.net | fleet install --hosts - -q", "1 failed")

	r.wants("dana", strings.Join([]string{installed[1], admitted[2], installed[1], admitted[2]}, "\n"))
	if got := r.typesOn(r.laptop, "dana", list); got != "" {
		t.Errorf("got the machines %s, want none", got)
	}
}
