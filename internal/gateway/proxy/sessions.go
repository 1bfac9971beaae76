package proxy

// sessions has the leader's answers about the sessions of browsers. The zero value is ready to use.
type sessions struct{}
