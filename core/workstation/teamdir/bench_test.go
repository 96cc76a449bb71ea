package teamdir

import (
	"fmt"
	"strings"
	"testing"
)

// BenchmarkReadAfterPull reads a directory in which each of 1,000 machines came with a change of its own.
func BenchmarkReadAfterPull(b *testing.B) {
	dana, _, _ := newTeam(b)
	w := dana.writer()
	for i := range 1000 {
		letters := strings.Map(func(digit rune) rune { return digit - '0' + 'a' }, fmt.Sprintf("%025d", i))
		_, err := w.WriteChanges(w.Accepted.settings(), []Machine{machine("m_"+letters+"a", "host.example")})
		must(b, err)
	}

	pin := string(dana.read().Chain.CurrentListPin)
	for name, previous := range map[string]*AcceptedState{"new computer": InitialAcceptedState(pin), "known computer": dana.accepted} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				got, err := ReadAndVerify(dana.dir, previous)
				if err != nil || len(got.Machines) < 1000 {
					b.Fatalf("ReadAndVerify: got %v, want at least 1000 machines", err)
				}
			}
		})
	}
}
