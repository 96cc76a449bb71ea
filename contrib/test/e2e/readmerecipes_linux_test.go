//go:build integration

package e2e

import (
	"fmt"
	"regexp"
	"strings"

	"fleet.example/fleet/contrib/test/lab"
)

// These recipes continue TestStartPageWorks, on the server that fleet setup made.

// wants runs a script in an account of the laptop, and checks that its output has the wanted texts.
func (r *guideReader) wants(account, script string, wanted ...string) {
	r.t.Helper()
	got := r.typesOn(r.laptop, account, script)
	for _, want := range wanted {
		if !strings.Contains(got, want) {
			r.t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
}

func (r *guideReader) followsReadme() {
	readme := readMatching(r.t, "../../../README.md")
	pipeline := regexp.MustCompile(`fleet .* \| jq .*`).FindString(readme)
	r.wants("dana", pipeline, `{"name":"box","presence":"present"}`)

	r.types("rotation", "Rotate from cron")
	r.wants("dana", regexp.MustCompile(`FLEET_PLANE=.*rotator.token .*`).FindString(readme))

	// The Finder leaves these files behind. All later recipes must work in spite of them.
	r.wants("dana", `find .local/state/fleet fleet-team -type d -exec sh -c 'echo Bud1 >"$0/.DS_Store"' {} \;`)
}

// installsUnattended adds an account of the box with each recipe. The owner and a colleague then use all of them.
func (r *guideReader) installsUnattended(box *lab.Host) {
	for _, account := range []string{"mo", "installer"} {
		key := r.sh(r.laptop, account, newSSHKey+"; cat ~/.ssh/id_ed25519.pub")
		r.wants("dana", "echo "+quote(key)+" >"+account+".pub")
	}
	keys := r.sh(r.laptop, "root", "cat /home/*/.ssh/id_ed25519.pub")
	r.sh(box, "root", "echo "+quote(keys)+" | tee -a /home/*/.ssh/authorized_keys")
	for account, machine := range map[string]string{"dana": "own", "installer": "provisioned", "mo": "web"} {
		r.wants(account, "ssh-keyscan -T 120 box.example.net >.ssh/known_hosts")
		r.wants(account, fmt.Sprintf("echo %s@box.example.net name=%[1]s label.env=prod >hosts.txt", machine))
	}
	r.wants("dana", `echo 'echo v1 >~/till' >deploy.sh
fleet label box env=prod
fleet run -l env=prod --release till=v1 --script deploy.sh
fleet logout`)

	if said := r.types("machines", "As yourself"); strings.Contains(said, "outside the team") {
		r.t.Error("a member got the warning for users outside the team")
	}

	steps := r.sectionBlocks(r.guide("machines"), "From a provisioning host")
	r.wants("dana", steps[0])
	r.carry("installer.invite", r.laptop, r.laptop, "installer")
	r.wants("installer", steps[1]+"\nfleet logout")
	r.repeatsOn(r.laptop, "installer", "", "machines", "As yourself")

	r.adoptsOutsidersMachine(box)

	steps = r.sectionBlocks(r.guide("machines"), "From CI, Terraform or cloud-init")
	for range 2 {
		r.wants("dana", steps[0]+"\ncp admissions/app-1.admission .")
		r.carry("fleet-join.sh", r.laptop, box, "app")
		r.carry("app-1.admission", r.laptop, box, "app")
		r.typesOn(box, "app", steps[1])
	}

	const machines = "own provisioned web app-1"
	r.wants("dana", "fleet wait "+machines+" --for ready --timeout "+longTimeout)
	for _, account := range []string{"dana", "mo"} {
		r.wants(account, "fleet run -n "+machines+" -- cat till", "own: v1", "provisioned: v1", "web: v1", "app-1: v1")
	}
}

// adoptsOutsidersMachine lets mo install a machine before he is a member. The owner then adds both to the team.
func (r *guideReader) adoptsOutsidersMachine(box *lab.Host) {
	said := r.typesOn(r.laptop, "dana", "fleet person add mo --out person.invite")
	r.carry("person.invite", r.laptop, r.laptop, "mo")
	pin := regexp.MustCompile(`sha256:[0-9a-f]+`).FindString(said)
	r.wants("mo", "fleet login https://fleet.example.org --invite-file person.invite --ca-pin "+pin)
	r.wants("mo", "fleet install --hosts hosts.txt --trust known_hosts", "outside the team")
	r.wants("mo", "fleet admit private --out private; fleet delete private", "outside the team")

	r.wants("dana", "! fleet run web -- true", "fleet trust USER@HOST", "fleet host link web USER@HOST", "fleet team sync web")
	r.answer("dana@web.example.net", "web@box.example.net")
	r.answer("fleet trust", "fleet trust --fingerprint "+r.fingerprint(box))
	r.types("machines", "Bring a machine into the team")

	r.wants("dana", "fleet team add mo --key mo.pub --invite mo.invite")
	r.carry("mo.invite", r.laptop, r.laptop, "mo")
	r.wants("mo", "fleet login --invite-file mo.invite")
}

// followsScriptRecipes needs the machines of installsUnattended. app-2 and app-3 never joined, so their orders wait.
func (r *guideReader) followsScriptRecipes() {
	r.wants("dana", `echo '[ "$USER" != web ]' >deploy.sh`)
	r.answer("--timeout 10m", "--timeout 1s")
	pipeline := "set +e\n" + r.script("scripts", "Read results in a pipeline") // resubmitting a failed batch exits with 3
	r.wants("dana", pipeline, "app-2 waiting", "own v1")
	r.wants("dana", "! fleet order wait web/build-17")
	r.wants("dana", pipeline, "app-2 waiting", "web failed")
	r.wants("dana", "fleet order dismiss build-17; fleet delete app-1 app-2 app-3")

	steps := r.sectionBlocks(r.guide("scripts"), "Run a script every night")
	r.wants("dana", "ssh-keygen -q -t ed25519 -N '' -f backup; echo 'echo saved' >backup.sh\n"+steps[0])
	night := "FLEET_SIGN_KEY=~/backup FLEET_INVITE_FILE=~/backup.invite " + strings.TrimSpace(steps[1])
	r.wants("dana", "mail=$( ("+night+") 2>&1); echo \"mail: [$mail]\"", "mail: []")
	r.wants("dana", "batch=$("+strings.TrimSuffix(night, ">/dev/null")+")\nfleet order wait $batch; fleet order output $batch", "box: saved")

	check := r.script("monitoring", "Watch the team, releases and the depot")
	r.wants("dana", "fleet logout\n"+check+"\n"+check, "FLEET OK")
}
