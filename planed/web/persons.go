package web

import (
	"net/http"

	"fleet.example/fleet/planed/store"
)

// personList is the data for the Persons page. The page must not show the names of tokens, which only owners
// see.
type personList struct {
	Persons []store.PersonInfo
	Invited []store.Invited
}

// persons is GET /persons.
func (p *Pages) persons(r *http.Request, _ visitor) (any, error) {
	all, invited, err := p.Store.Persons(r.Context(), p.Now())
	return personList{all, invited}, err
}
