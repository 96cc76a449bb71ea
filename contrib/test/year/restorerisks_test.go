//go:build integration

package year

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

const reopen = "fleet login --invite-file fleet.invite"

// restoreFor restores the last backup, and gives these people the invitation.
func (w *world) restoreFor(people ...*person) {
	invited := w.replaceServer(w.server.backups[len(w.server.backups)-1])
	for _, p := range people {
		w.write(p.home, "fleet.invite", invited)
	}
}

func TestOwnListDoesNotHideLostRemoval(t *testing.T) { // R54
	playStory(t, func(w *world, dana, mo *person) {
		ira := w.newPerson("ira", administrator)
		w.add(ira)
		w.requireContent(mo)
		w.backUp()
		w.mustf(dana, "fleet team rm ira")
		w.restoreFor(mo, ira)

		pat := w.newPerson("pat", member)
		w.run(mo, "fleet team add pat --key "+w.keyFileOf(mo, pat))
		if !slices.Contains(w.teamNames(mo), pat.name) {
			w.failf("mo has not signed any member list")
		}
		if strings.Contains(w.exits(fault.Refused, ira, reopen, "dana or mo").screen, "fleet delete") {
			w.failf("a removed person is told to delete a witness")
		}

		w.exits(fault.Refused, mo, reopen, "removes ira again", "--distrust")
		w.exits(0, mo, reopen+" --accept-risk lost-change", "fleet order wait o_team_")
		if w.run(ira, "fleet login").worked() {
			w.failf("ira is back")
		}

		w.people = []*person{mo, dana, pat}
		w.rest()
	})
}

func TestAbsentMachineKeepsLostRemoval(t *testing.T) { // R54
	playStory(t, func(w *world, dana, mo *person) {
		absent := w.machines[1]
		stu := w.newPerson("stu", role(" --allow restart-logger --on "+absent.name))
		w.add(stu)
		w.requireContent(mo)
		w.backUp()
		w.mustf(dana, "fleet team rm stu")

		w.people = []*person{mo, dana}
		w.rest()
		w.switchOff(absent)
		w.restoreFor(mo)
		w.exits(0, mo, reopen+" --accept-risk lost-change,absent-machines", "the change removed stu")
		w.wakeAll()
		w.rest()

		keys, err := absent.readableSigners()
		w.check(err)
		if slices.ContainsFunc(keys, func(key wire.Signer) bool { return key.Fingerprint == stu.fingerprint }) {
			w.failf("the machine has taken the removed key back")
		}

		w.run(mo, "fleet team rm stu")
		w.typeSteps(mo, "other_list", "--take-over")
		w.rest()
	})
}

func TestClaimNamesWhatItChanges(t *testing.T) {
	playStory(t, func(w *world, dana, _ *person) {
		pat := w.newPerson("pat", member)
		w.add(pat)
		w.mustf(pat, "fleet token add reader --scope read --expires 1d --out token")
		w.backUp()
		w.switchOff(w.machines[0])
		w.restoreFor(pat, dana)
		w.exits(fault.NotYet, pat, reopen+" --accept-risk no-admin", "token reader")
		w.wakeAll()
		w.rest()

		const lower = "fleet person role pat operator"
		w.exits(0, dana, reopen, lower)
		w.exits(0, dana, lower)
	})
}

func (w *world) rotateRoot(p *person) (pin string) {
	pins := regexp.MustCompile(`sha256:\w+`).FindAllString(w.onServer("planed ca new-root"), -1)
	pin = pins[len(pins)-1]
	w.exits(0, p, "fleet rotate ca --to "+pin)
	w.rest()
	return pin
}

func TestEarlierRotationIsNoRisk(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		w.server.pins.PlaneCAPin = w.rotateRoot(dana)
		w.backUp()
		w.restoreFor(mo)
		w.exits(0, mo, reopen)
		w.mustf(dana, "fleet login")
	})
}

func TestReplacedRootReturnsOnlyWithConsent(t *testing.T) {
	playStory(t, func(w *world, dana, mo *person) {
		pin := w.rotateRoot(dana)
		w.mustf(dana, "fleet login --ca-pin %s", pin)
		w.mustf(mo, "fleet login --ca-pin %s", pin)
		w.restoreFor(mo)
		w.exits(fault.Refused, mo, reopen+" --json", "other_root")
		w.tellColleagues(mo, w.exits(0, mo, reopen+" --accept-risk other-root,absent-machines").screen)
		w.exits(0, dana, "fleet ls")

		w.rotateRoot(mo) // the machines trust only the lost root until then
		w.exits(0, mo, "fleet wait --all --for present --timeout 1m")
	})
}
