package sudo

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

type fakePerson struct {
	agrees             bool
	questions, prompts int
}

func (p *fakePerson) Confirm(context.Context, string) (bool, error) {
	p.questions++
	return p.agrees, nil
}

func (p *fakePerson) Password(context.Context, string) ([]byte, error) {
	p.prompts++
	return []byte("secret"), nil
}

func TestWhichHostsGetPassword(t *testing.T) {
	confirmed := []Host{{"mo@a:22", "A"}, {"mo@b:22", "B"}, {"mo@c:22", "C"}}
	fresh := []Host{{"mo@d:22", "D"}, {"mo@e:22", "E"}}
	for name, c := range map[string]struct {
		hosts                    []Host
		agrees, quiet, wrong     bool
		questions, prompts, sent int
	}{
		"confirmed earlier": {hosts: confirmed, prompts: 1, sent: 3},
		"new hosts":         {hosts: fresh, agrees: true, questions: 1, prompts: 1, sent: 2},
		"declined":          {hosts: fresh, questions: 1},
		"a new pin":         {hosts: []Host{{"mo@a:22", "X"}}, questions: 1},
		"a new link":        {hosts: []Host{{"mo@x:22", "A"}, confirmed[1]}, questions: 1, prompts: 1, sent: 1},
		"a wrong password":  {hosts: confirmed, wrong: true, prompts: 1, sent: 1},
		"in the background": {hosts: slices.Concat(confirmed, fresh), agrees: true, quiet: true},
	} {
		t.Run(name, func(t *testing.T) {
			env := map[string]string{"HOME": t.TempDir()}
			dirs := operator.DirsOf(func(name string) string { return env[name] })
			ctx := t.Context()
			answerAll(ctx, &Keeper{Person: &fakePerson{agrees: true}, Dirs: dirs}, confirmed, false)
			if c.quiet {
				ctx = Quietly(ctx)
			}
			person := &fakePerson{agrees: c.agrees}
			sent := answerAll(ctx, &Keeper{Person: person, Dirs: dirs}, c.hosts, c.wrong)
			if sent != c.sent || person.questions != c.questions || person.prompts != c.prompts {
				t.Errorf("%d hosts have got the password after %+v", sent, *person)
			}
		})
	}
}

// answerAll lets the hosts ask at once, and returns how many have got the password.
func answerAll(ctx context.Context, k *Keeper, hosts []Host, wrong bool) int {
	var sent atomic.Int32
	try := func(*wire.SudoPassword) error {
		sent.Add(1)
		if wrong {
			return fault.New(fault.Unreachable, wire.CodeSudoWrongPassword, "wrong")
		}
		return nil
	}
	var asking sync.WaitGroup
	for _, host := range hosts {
		asking.Go(func() {
			k.Answer(ctx, Request{Host: host, All: func() []Host { return slices.Clone(hosts) }, Try: try})
		})
	}
	asking.Wait()
	return int(sent.Load())
}
