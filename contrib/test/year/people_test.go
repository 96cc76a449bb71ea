//go:build integration

package year

import (
	"crypto/ed25519"
	"encoding/pem"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/rmtree"
)

// role is the flags of fleet team add.
type role string

const (
	administrator role = " --admin"
	member        role = ""
	student       role = " --allow restart-logger --on " + allLoggers
	job           role = " --allow-release logger --allow-files --allow-script deploy.sh --allow-script healthy.sh --allow-script back.sh"
)

const keyFile = ".ssh/id_ed25519"

// person is a person or a job, with one computer.
type person struct {
	name                   string
	role                   role
	home                   string
	publicKey, fingerprint string
	gone                   time.Time // when fleet team rm ended
}

func (w *world) newKey() (_ ssh.Signer, file string) {
	_, private, err := ed25519.GenerateKey(nil)
	w.check(err)
	key, err := ssh.NewSignerFromKey(private)
	w.check(err)
	block, err := ssh.MarshalPrivateKey(private, "")
	w.check(err)
	return key, string(pem.EncodeToMemory(block))
}

func (w *world) newPerson(name string, r role) *person {
	key, file := w.newKey()
	p := &person{name: name, role: r, home: w.newDir(name),
		publicKey: string(ssh.MarshalAuthorizedKey(key.PublicKey())), fingerprint: ssh.FingerprintSHA256(key.PublicKey())}
	w.write(p.home, keyFile, file)
	for _, script := range []string{"deploy.sh", "healthy.sh", "back.sh"} {
		w.write(p.home, script, "#!/bin/sh\n# "+script+"\n")
	}
	return p
}

func (w *world) withRole(roles ...role) []*person {
	return where(w.people, func(p *person) bool { return slices.Contains(roles, p.role) })
}

// anyone gives a job a fresh container.
func (w *world) anyone(roles ...role) *person {
	p := pick(w, w.withRole(roles...))
	if p.role == job {
		for _, state := range []string{".local", ".cache", ".config"} {
			w.check(rmtree.Remove(filepath.Join(p.home, state)))
		}
	}
	return p
}

func (w *world) add(p *person) {
	admin := w.anyone(administrator)
	invite := p.name + ".invite"
	w.write(admin.home, p.name+".pub", p.publicKey)

	line := "fleet team add " + p.name + " --key " + p.name + ".pub" + string(p.role) + " --invite " + invite
	if p.role == student {
		line += " --until " + time.Now().AddDate(0, 4, 0).Format(time.DateOnly)
	}

	w.carryOut(change{by: admin, line: line, suffices: func() bool { return exists(admin.home, invite) }})
	w.write(p.home, invite, w.read(admin.home, invite))
	if p.role != job {
		w.mustf(p, "fleet login --invite-file %s", invite)
	}
	w.people = append(w.people, p)
}

func (w *world) remove(p *person) {
	w.people = without(w.people, p)
	admin := w.anyone(administrator)
	w.carryOut(change{by: admin, line: "fleet team rm " + p.name + pick(w, []string{"", " --keep-releases=false"}),
		shows: func() bool { return !slices.Contains(w.teamNames(admin), p.name) }})
	p.gone = time.Now()
	w.former = append(w.former, p)
}

func (w *world) personComes() {
	p := w.newPerson(w.fresh("pat"), pick(w, []role{administrator, member, student}))
	w.add(p)
	w.mustf(p, "fleet run %s -- restart-logger", w.awake(allLoggers).name)
}

// leaver returns any person but the last administrator.
func (w *world) leaver() *person {
	roles := []role{member, student}
	if len(w.withRole(administrator)) > 1 {
		roles = append(roles, administrator)
	}
	if len(w.withRole(roles...)) == 0 {
		w.personComes()
		return w.leaver()
	}
	return w.anyone(roles...)
}

func (w *world) personGoes() { w.remove(w.leaver()) }

func (w *world) jobComes() {
	p := w.newPerson(w.fresh("ci"), job)
	w.add(p)
	w.publish(p, logger, allLoggers, "")
}

func (w *world) jobGoes() {
	if len(w.withRole(job)) == 0 {
		w.jobComes()
	}
	p := w.anyone(job)
	if w.oneIn(2) { // its last version still waits for a machine
		w.machineSleeps()
		w.publish(p, logger, allLoggers, "")
	}
	w.remove(p)
}

// formerPeopleTry shows that a removal has reached the plane too.
func (w *world) formerPeopleTry() {
	for _, p := range w.former {
		if r := w.run(p, "fleet ls"); r.worked() || r.exit == fault.Unreachable {
			w.failf("fleet is content, but the plane has not refused the removed key of %s", p.name)
		}
	}
}

func (w *world) orderFails() {
	m := w.awake(allLoggers)
	w.rest()
	w.tellf("the next script on %s fails", m.name)
	m.locked(func() { m.glitch = true })
	if w.run(w.anyone(administrator, member), "fleet --strict run -l "+allLoggers+" -- restart-logger").worked() {
		w.failf("fleet reports no failure")
	}
	w.resolveAndVerify()
}
