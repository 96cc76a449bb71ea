package sftpserver

import (
	"cmp"
	"encoding/binary"
	"strconv"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
)

func (s *server) userName(id int) string {
	name, _ := s.owners.Lookup(id, id)
	return name
}

func (s *server) groupName(id int) string {
	_, name := s.owners.Lookup(id, id)
	return name
}

// LookupUserName gives the library the owner for a long listing.
func (s *server) LookupUserName(id string) string {
	number, _ := strconv.Atoi(id)
	return cmp.Or(s.userName(number), id)
}

// LookupGroupName gives the library the group for a long listing.
func (s *server) LookupGroupName(id string) string {
	number, _ := strconv.Atoi(id)
	return cmp.Or(s.groupName(number), id)
}

func (s *server) ownerNames(arguments []byte) []byte {
	var ids struct{ Users, Groups []byte }
	if err := ssh.Unmarshal(arguments, &ids); err != nil {
		return s.request.status(sftp.ErrSSHFxBadMessage)
	}

	names := struct{ Users, Groups []byte }{namesOf(ids.Users, s.userName), namesOf(ids.Groups, s.groupName)}
	return s.request.reply(typeExtendedReply, ssh.Marshal(names))
}

// namesOf turns a list of 32-bit IDs into a list of strings.
func namesOf(ids []byte, nameOf func(id int) string) (names []byte) {
	for ; len(ids) >= 4; ids = ids[4:] {
		name := nameOf(int(binary.BigEndian.Uint32(ids)))
		names = append(names, ssh.Marshal(struct{ Name string }{name})...)
	}
	return names
}
