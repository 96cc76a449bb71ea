package tree

import (
	"os"

	"golang.org/x/sys/unix"
)

// Handed describes a Source or Destination in JSON, so that it can be passed to another process running as the
// same user. The file descriptor is sent separately. The receiving process opens all paths relative to that
// descriptor.
type Handed struct {
	Path    []byte `json:"path,omitempty"`  // the path of the source or destination, for messages
	Link    []byte `json:"link,omitempty"`  // the target, if the source is a symbolic link; no descriptor is passed for a link
	MTime   int64  `json:"mtime,omitempty"` // the modification time of the symbolic link, in Unix nanoseconds
	Name    []byte `json:"name,omitempty"`  // the destination's file name, relative to the passed directory
	DirOnly bool   `json:"dir_only,omitempty"`
	As      string `json:"as,omitempty"`
}

// Hand returns the description and open file to send to another process, which passes them to TakeSource. The
// source still owns the file. The file is nil if the source is a symbolic link.
func (s *Source) Hand() (Handed, *os.File) {
	h := Handed{Path: []byte(s.path)}
	if s.file == nil {
		h.Link, h.MTime = []byte(s.link), mtimeOf(s.st)
	}
	return h, s.file
}

// TakeSource returns the source that another process described with Hand. The returned source owns
// the file. If TakeSource fails, it closes the file.
func TakeSource(h Handed, file *os.File) (*Source, error) {
	s := &Source{path: string(h.Path), file: file, link: string(h.Link)}
	if file == nil {
		s.st = &unix.Stat_t{Mode: unix.S_IFLNK, Mtim: unix.NsecToTimespec(h.MTime)}
		return s, nil
	}
	var err error
	if s.st, err = statFile(file); err == nil && kindOf(s.st) != unix.S_IFDIR && kindOf(s.st) != unix.S_IFREG {
		err = errNotRegular
	}
	if err != nil {
		file.Close()
		return nil, refusal(err, s.path)
	}
	return s, nil
}

// Hand returns the description and open directory to send to another process, which passes them to
// TakeDestination. The destination still owns the directory.
func (d *Destination) Hand() (Handed, *os.File) {
	return Handed{Path: []byte(d.path), Name: []byte(d.name), DirOnly: d.dirOnly, As: d.as}, d.dir
}

// TakeDestination returns the destination that another process described with Hand. The returned
// destination owns the directory. If TakeDestination fails, it closes the directory.
func TakeDestination(h Handed, dir *os.File) (*Destination, error) {
	d := &Destination{path: string(h.Path), dir: dir, name: string(h.Name), dirOnly: h.DirOnly, as: h.As}
	st, err := statFile(dir)
	switch {
	case err != nil:
	case kindOf(st) != unix.S_IFDIR:
		err = unix.ENOTDIR
	case d.name != "":
		err = checkName(1, d.name)
	}
	if err != nil {
		dir.Close()
		return nil, refusal(err, d.path)
	}
	return d, nil
}
