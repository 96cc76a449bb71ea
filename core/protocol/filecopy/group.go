package filecopy

import (
	"context"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// A group is several sources, its members, that share the round trips of one copy. It is sent as directory 1, which stands for
// the destination directory. The sender opens each member as it would a single source. The receiver knows the members' names in
// advance, and lets the sender write or ask about no other entry of that directory.

// maxReadEarly is the size up to which a member waits in the sender's queue in memory. A larger one is announced.
const maxReadEarly = 16 << 10

// group is the part of a Source that has several members.
type group struct {
	members []wire.TreeMember
	open    func(path string) (*Source, error)
	dirs    map[version]bool // see identityOf
	size    int64            // see Source.Size
}

func checkMembers(members []wire.TreeMember) error {
	if len(members) == 0 || len(members) > wire.MaxTreeMembers {
		return wire.Refuse(wire.CodeBadRequest, "a group must have between 1 and %d members", wire.MaxTreeMembers)
	}

	seen := map[wire.Bytes]bool{}
	for _, m := range members {
		if checkName(1, string(m.Name)) != nil || seen[m.Name] {
			return wire.Refuse(wire.CodeBadRequest, "%q is not a file name, or is in the group twice", m.Name)
		}
		seen[m.Name] = true
	}
	return nil
}

// OpenGroup returns a source for several members, each of which open() opens when its turn comes. The copy reports and skips
// a member that is missing, unreadable or of the wrong type. Any other error refuses the whole group.
func OpenGroup(members []wire.TreeMember, open func(path string) (*Source, error)) (*Source, error) {
	if err := checkMembers(members); err != nil {
		return nil, err
	}

	g := &group{members: members, open: open, dirs: map[version]bool{}}
	for _, m := range members {
		src, err := open(string(m.Path))
		if err != nil {
			if e := refusal(err, string(m.Path)); e.Code == wire.CodeInternal {
				return nil, wire.Refuse(wire.CodeBadRequest, "cannot copy the group: %s", e.Msg)
			}
			continue
		}

		if kindOf(src.st) == unix.S_IFDIR {
			g.dirs[identityOf(src.st)] = true
		}
		g.size += max(src.Size(), 0)
		src.Close()
	}

	if len(g.dirs) > 0 {
		g.size = -1
	}
	return &Source{group: g}, nil
}

// OpenGroupDestination opens the existing directory that receives a group.
func OpenGroupDestination(t Files, at string, members []wire.TreeMember) (*Destination, error) {
	if err := checkMembers(members); err != nil {
		return nil, err
	}
	d, err := OpenDestination(t, at, ".", wire.TreeInside)
	if err != nil {
		return nil, err
	}

	d.members = map[string]bool{}
	for _, m := range members {
		d.members[string(m.Name)] = true
	}
	return d, nil
}

// MemberPath returns the path of a member's copy, for messages.
func (d *Destination) MemberPath(name string) string {
	return strings.TrimRight(d.path, "/") + "/" + name
}

// isGroup reports whether a directory stands for a group's destination.
func (d *inDir) isGroup() bool { return d.holdsSources && d.id != 0 }

// checkMember returns an error if the sender names an entry of the destination that the user did not.
func (r *Receiver) checkMember(d *inDir, name string) error {
	if d.isGroup() && !r.dst.members[name] {
		return malformed("%q is not one of the requested files", name)
	}
	return nil
}

// group sends all members.
func (s *Sender) group(g *group) error {
	s.lastDir++
	d := &outDir{id: s.lastDir, lent: true}
	if err := s.main.gather(dirFrame{id: d.id}.append); err != nil {
		return err
	}

	for _, m := range g.members {
		if s.ctx.Err() != nil {
			return context.Cause(s.ctx)
		}

		src, err := g.open(string(m.Path))
		if err != nil {
			err = s.refuse(m, err)
		} else {
			err = s.member(d, string(m.Name), src)
		}
		if err != nil {
			return err
		}
	}

	return s.put(&leaving{d.use()})
}

// refuse queues the report that a member cannot be opened.
func (s *Sender) refuse(m wire.TreeMember, reason error) error {
	return s.put(inTurn(func() error {
		if err := s.passTurn(""); err != nil {
			return err
		}
		s.o.Member.report(string(m.Name), MemberRefused)
		return s.skip(string(m.Path), reason)
	}))
}

// member sends one member, and takes ownership of its source.
func (s *Sender) member(d *outDir, name string, src *Source) error {
	if err := s.put(inTurn(func() error { return s.passTurn(name) })); err != nil {
		src.Close()
		return err
	}

	switch kindOf(src.st) {
	case unix.S_IFLNK:
		link := symlinkFrame{dir: d.id, mtime: mtimeOf(src.st), name: name, target: src.link}
		return s.put(inTurn(func() error { return s.main.gather(link.append) }))
	case unix.S_IFDIR:
		if err := s.drain(); err != nil { // the walk sends directories and their links ahead of the queue
			src.Close()
			return err
		}
		return s.directory(&outDir{fd: src.file, path: src.path}, d.id, name, src.st, 0)
	}

	content, isRead := src.readEarly()
	if !isRead {
		return s.announce(&outFile{dir: d.use(), name: name, path: src.path, file: src.file}, src.st)
	}
	src.Close()

	query := s.query(queryFrame{dir: d.id, mtime: mtimeOf(src.st), size: src.st.Size, name: name}, nil)
	return s.put(&smallMember{d.use(), smallFile{name: name, st: src.st, query: query}, content})
}

// readEarly returns the content of a regular file, provided that it is small, unchanged, and as long as stat says.
func (s *Source) readEarly() (content []byte, ok bool) {
	if s.st.Size > maxReadEarly || s.st.Size == 0 { // reading a file in /proc can consume its content
		return nil, false
	}

	buf := make([]byte, s.st.Size+1)
	n, err := readAll(int(s.file.Fd()), buf, s.st.Size)
	if err != nil || int64(n) != s.st.Size {
		return nil, false
	}

	now, err := statFile(s.file)
	return buf[:n], err == nil && versionOf(now) == versionOf(s.st)
}

// smallMember is an item for a file that readEarly has read.
type smallMember struct {
	*outDir
	file    smallFile
	content []byte
}

func (m *smallMember) send(s *Sender) error {
	return s.smallContent(m.outDir, m.file, m.content, s.awaitHash(m.file.query))
}
