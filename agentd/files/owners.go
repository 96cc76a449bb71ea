package files

import (
	"os/user"
	"strconv"
	"sync"
	"time"
)

// The owners cache is emptied when it reaches this size or this age.
const (
	maxOwners = 1024
	ownersFor = 5 * time.Second
)

// owners caches the names of users and groups, so that a listing does not read /etc/passwd for each
// file. The zero value is ready to use.
type owners struct {
	mu    sync.Mutex
	since time.Time
	known map[[2]int][2]string
}

// `names` looks up the user name for uid and the group name for gid. An unknown ID yields "".
func (o *owners) names(uid, gid int) (userName, groupName string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if time.Since(o.since) > ownersFor || len(o.known) >= maxOwners {
		o.since, o.known = time.Now(), map[[2]int][2]string{}
	}

	ids := [2]int{uid, gid}
	if names, ok := o.known[ids]; ok {
		return names[0], names[1]
	}

	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		userName = u.Username
	}
	if g, err := user.LookupGroupId(strconv.Itoa(gid)); err == nil {
		groupName = g.Name
	}

	o.known[ids] = [2]string{userName, groupName}
	return userName, groupName
}
