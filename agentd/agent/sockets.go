package agent

import (
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/api"
)

// Sockets holds listening sockets by name. They stay open while agentd re-executes itself, so that no
// connection is refused during a restart.
type Sockets struct {
	mu   sync.Mutex
	left map[string]api.Left
}

// Take removes and returns the named socket. The result is empty if no such socket survived the restart.
func (s *Sockets) Take(name string) api.Left {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.left[name]
	delete(s.left, name)
	return l
}

// Put stores a socket under a name, to keep it open during the restart.
func (s *Sockets) Put(name string, l api.Left) {
	if len(l) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left == nil {
		s.left = map[string]api.Left{}
	}
	s.left[name] = l
}

// String returns the names and descriptors in the form that Inherited reads.
func (s *Sockets) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var words []string
	for name, l := range s.left {
		words = append(words, name+"="+l.Numbers())
	}
	return strings.Join(words, " ")
}

// Bequeath clears the sockets' close-on-exec flags, so that the restarted agentd inherits them.
func (s *Sockets) Bequeath() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.left {
		for _, f := range l {
			unix.FcntlInt(f.Fd(), unix.F_SETFD, 0)
		}
	}
}

// Inherited returns the sockets that agentd kept open across a restart, and marks them close-on-exec. `words`
// is the text that Sockets.String returned before the restart.
func Inherited(encoded string) *Sockets {
	s := &Sockets{}
	for _, word := range strings.Fields(encoded) {
		name, numbers, _ := strings.Cut(word, "=")
		var l api.Left
		for _, n := range strings.Split(numbers, ",") {
			fd, err := strconv.Atoi(n)
			if err != nil || fd <= 2 {
				continue
			}
			syscall.CloseOnExec(fd)
			l = append(l, os.NewFile(uintptr(fd), name))
		}
		s.Put(name, l)
	}

	return s
}
