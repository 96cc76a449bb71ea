package web

import (
	"net/http"

	"fleet.example/fleet/planed/store"
)

// personList is the data for the Persons page. The page must not show token names, because only owners may see
// them.
type personList struct {
	Persons []store.PersonInfo
	Invited []store.PendingInvitation
}

// personListData handles GET /persons.
func (p *Pages) personListData(r *http.Request, _ signedInUser) (any, error) {
	all, invited, err := p.Store.Persons(r.Context(), p.Now())
	return personList{all, invited}, err
}
