//go:build !portable

package durable

import (
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

const labelAttribute = "security.selinux"

// selinuxFileClass is SELinux's number for the class "file", or "" on a system without SELinux.
var selinuxFileClass = sync.OnceValue(func() string {
	index, _ := os.ReadFile("/sys/fs/selinux/class/file/index")
	return string(index)
})

// SetDefaultSELinuxLabel gives a temporary file the SELinux label that it would have received if it had been created as name in
// dir. Policies label some files by name, such as resolv.conf in /etc, and a rename keeps the old label. If the
// policy does not allow the query or the change, the file keeps its label.
func SetDefaultSELinuxLabel(temporary, dir *os.File, name string) {
	if selinuxFileClass() == "" {
		return
	}

	process, err := os.ReadFile("/proc/self/attr/current")
	if err != nil {
		return
	}

	label := make([]byte, 4096)
	n, err := unix.Getxattr("/proc/self/fd/"+strconv.Itoa(int(dir.Fd())), labelAttribute, label) // dir may be open with O_PATH
	if err != nil {
		return
	}

	query, err := os.OpenFile("/sys/fs/selinux/create", os.O_RDWR, 0) // see security_compute_create_name(3)
	if err != nil {
		return
	}
	defer query.Close()

	const padding = "\x00\n"
	words := []string{strings.TrimRight(string(process), padding), strings.TrimRight(string(label[:n]), padding), selinuxFileClass(), url.QueryEscape(name)}
	if _, err := query.WriteString(strings.Join(words, " ")); err != nil {
		return
	}

	if n, err = query.Read(label); err == nil {
		unix.Fsetxattr(int(temporary.Fd()), labelAttribute, label[:n], 0)
	}
}
