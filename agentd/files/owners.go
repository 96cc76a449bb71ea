package files

import (
	"os/user"
	"strconv"
	"sync"
	"time"
)

// The cache of owner names is emptied when it reaches this size or this age.
const (
	maxOwners          = 1024
	ownerCacheLifetime = 5 * time.Second
)

// OwnerCache caches the names of users and groups, so that a listing does not read /etc/passwd for each
// file. The zero value is ready to use.
type OwnerCache struct {
	mu         sync.Mutex
	createdAt  time.Time
	namesByIDs map[[2]int][2]string
}

// Lookup returns the user name for uid and the group name for gid. An unknown ID yields "".
func (o *OwnerCache) Lookup(uid, gid int) (userName, groupName string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if time.Since(o.createdAt) > ownerCacheLifetime || len(o.namesByIDs) >= maxOwners {
		o.createdAt, o.namesByIDs = time.Now(), map[[2]int][2]string{}
	}

	ids := [2]int{uid, gid}
	if names, ok := o.namesByIDs[ids]; ok {
		return names[0], names[1]
	}

	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		userName = u.Username
	}
	if g, err := user.LookupGroupId(strconv.Itoa(gid)); err == nil {
		groupName = g.Name
	}

	o.namesByIDs[ids] = [2]string{userName, groupName}
	return userName, groupName
}
