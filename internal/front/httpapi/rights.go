package httpapi

import "github.com/skep-dev/skep/internal/cluster"

// right says which role a client needs for a route, and what the route is about. The second part decides what
// clients can do whose rights are limited to stacks or labels.
type right struct {
	role cluster.Role
	on   target
}

// target is what a request is about.
type target int

const (
	theWhole target = iota // the host or the swarm: not for clients that are limited to a part of it
	noObject               // the answer is the same for all clients
	onList                 // the answer only has the client's objects; see scope.show
	inBody                 // the new object in the body; see scope.permit
	onContainer
	insideContainer // also the processes and files in it
	onExec
	onService
	onTask
	onNetwork
	onVolume
	onSecret
	onConfig
	onImage // images belong to no stack: those of the client's containers
)

func (t target) String() string {
	switch t {
	case theWhole:
		return "no"
	case noObject:
		return "yes"
	}
	return "own objects"
}

const (
	read    = cluster.RoleRead
	logs    = cluster.RoleLogs
	operate = cluster.RoleOperate
	admin   = cluster.RoleAdmin
)

// rights is the table of who may do what: a row for each route of the API. A route without a row is for admin
// alone, and a test fails.
var rights = map[string]right{
	"GET /_ping":   {read, noObject},
	"GET /version": {read, noObject},
	"GET /info":    {read, noObject},
	"GET /events":  {read, onList},

	"GET /containers/json":               {read, onList},
	"GET /containers/{id}/json":          {read, onContainer},
	"GET /containers/{id}/top":           {read, onContainer},
	"GET /containers/{id}/stats":         {read, onContainer},
	"GET /containers/{id}/changes":       {read, onContainer},
	"POST /containers/{id}/wait":         {read, onContainer},
	"GET /containers/{id}/logs":          {logs, onContainer},
	"POST /containers/create":            {operate, inBody},
	"POST /containers/{id}/start":        {operate, onContainer},
	"POST /containers/{id}/stop":         {operate, onContainer},
	"POST /containers/{id}/restart":      {operate, onContainer},
	"POST /containers/{id}/kill":         {operate, onContainer},
	"POST /containers/{id}/pause":        {operate, onContainer},
	"POST /containers/{id}/unpause":      {operate, onContainer},
	"POST /containers/{id}/rename":       {operate, onContainer},
	"POST /containers/{id}/resize":       {operate, onContainer},
	"POST /containers/{id}/update":       {operate, onContainer},
	"DELETE /containers/{id}":            {operate, onContainer},
	"POST /containers/{id}/exec":         {operate, insideContainer},
	"POST /containers/{id}/attach":       {operate, insideContainer},
	"GET /containers/{id}/attach/ws":     {operate, insideContainer},
	"GET /containers/{id}/archive":       {operate, insideContainer},
	"PUT /containers/{id}/archive":       {operate, insideContainer},
	"GET /containers/{id}/export":        {operate, insideContainer},
	"GET /exec/{id}/json":                {operate, onExec},
	"POST /exec/{id}/start":              {operate, onExec},
	"POST /exec/{id}/resize":             {operate, onExec},
	"POST /skep/containers/{id}/connect": {operate, insideContainer}, // to ports that are not published
	"POST /containers/prune":             {operate, theWhole},
	"POST /commit":                       {admin, theWhole}, // the container is in the query
	"GET /containers/{id}/checkpoints":   {admin, theWhole},

	"POST /containers/{id}/checkpoints":                {admin, theWhole},
	"DELETE /containers/{id}/checkpoints/{checkpoint}": {admin, theWhole},

	"GET /images/json":                   {read, onList},
	"GET /images/{name...}/json":         {read, onImage},
	"GET /images/{name...}/history":      {read, onImage},
	"GET /images/{name...}/attestations": {read, onImage},
	"GET /images/search":                 {operate, noObject}, // calls a registry
	"GET /distribution/{name...}/json":   {operate, noObject},
	"GET /images/get":                    {operate, theWhole},
	"GET /images/{name...}/get":          {operate, theWhole},
	"POST /images/create":                {operate, theWhole},
	"POST /images/load":                  {admin, theWhole},
	"POST /images/prune":                 {operate, theWhole},
	"POST /images/{name...}/tag":         {admin, theWhole},
	"POST /images/{name...}/push":        {operate, theWhole},
	"DELETE /images/{name...}":           {operate, theWhole},
	"POST /auth":                         {operate, theWhole}, // a registry of skep's stores a new password

	// Builds can ask for the host's network and for privileges, and BuildKit's own API says so where only
	// BuildKit reads it.
	"POST /build":        {admin, theWhole},
	"POST /build/cancel": {admin, theWhole},
	"POST /build/prune":  {admin, theWhole},
	"POST /session":      {admin, theWhole},
	"POST /grpc":         {admin, theWhole},

	"GET /networks":                  {read, onList},
	"GET /networks/{id}":             {read, onNetwork},
	"POST /networks/create":          {operate, inBody},
	"POST /networks/{id}/connect":    {operate, onNetwork},
	"POST /networks/{id}/disconnect": {operate, onNetwork},
	"DELETE /networks/{id}":          {operate, onNetwork},
	"POST /networks/prune":           {operate, theWhole},

	"GET /volumes":              {read, onList},
	"GET /volumes/{name...}":    {read, onVolume},
	"POST /volumes/create":      {operate, inBody},
	"PUT /volumes/{name}":       {operate, onVolume},
	"DELETE /volumes/{name...}": {operate, onVolume},
	"POST /volumes/prune":       {operate, theWhole},

	"GET /services":              {read, onList},
	"GET /services/{id}":         {read, onService},
	"GET /services/{id}/logs":    {logs, onService},
	"POST /services/create":      {operate, inBody},
	"POST /services/{id}/update": {operate, onService},
	"DELETE /services/{id}":      {operate, onService},
	"GET /tasks":                 {read, onList},
	"GET /tasks/{id}":            {read, onTask},
	"GET /tasks/{id}/trace":      {read, onTask},
	"GET /tasks/{id}/logs":       {logs, onTask},

	"POST /skep/images/pushed": {operate, theWhole},
	"GET /skep/jobs":           {read, onList},
	"GET /skep/jobs/{id}":      {read, onService},

	"GET /skep/services/{id}/scaling":   {read, onService},
	"GET /skep/gateway":                 {read, onList},
	"GET /skep/gateway/ca":              {read, noObject},
	"POST /skep/gateway/retry":          {operate, theWhole},
	"DELETE /skep/gateway/certificates": {admin, theWhole},

	"GET /secrets":              {read, onList},
	"GET /secrets/{id}":         {read, onSecret},
	"POST /secrets/create":      {operate, inBody},
	"POST /secrets/{id}/update": {operate, onSecret},
	"DELETE /secrets/{id}":      {operate, onSecret},
	"GET /configs":              {read, onList},
	"GET /configs/{id}":         {read, onConfig},
	"POST /configs/create":      {operate, inBody},
	"POST /configs/{id}/update": {operate, onConfig},
	"DELETE /configs/{id}":      {operate, onConfig},

	"GET /nodes":              {read, noObject},
	"GET /nodes/{id}":         {read, noObject},
	"POST /nodes/{id}/update": {admin, theWhole},
	"DELETE /nodes/{id}":      {admin, theWhole},

	"GET /swarm":           {read, noObject}, // without join tokens
	"POST /swarm/check":    {operate, inBody},
	"GET /swarm/unlockkey": {admin, theWhole},
	"POST /swarm/init":     {admin, theWhole},
	"POST /swarm/join":     {admin, theWhole},
	"POST /swarm/leave":    {admin, theWhole},
	"POST /swarm/update":   {admin, theWhole},
	"POST /swarm/unlock":   {admin, theWhole},
	"POST /swarm/backup":   {admin, theWhole},
	"POST /swarm/restore":  {admin, theWhole},

	"GET /skep/access":                      {admin, theWhole},
	"POST /skep/access/create":              {admin, theWhole},
	"POST /skep/access/{id}/rotate":         {admin, theWhole},
	"POST /skep/access/{id}/password":       {admin, theWhole},
	"POST /skep/access/oidc":                {admin, theWhole},
	"DELETE /skep/access/{id}":              {admin, theWhole},
	"POST /skep/access/remote":              {admin, theWhole},
	"POST /skep/access/sockets/create":      {admin, theWhole},
	"DELETE /skep/access/sockets/{name...}": {admin, theWhole},
	"GET /skep/access/log":                  {admin, theWhole},

	"GET /skep/usage":             {read, theWhole},
	"GET /system/df":              {read, theWhole},
	"GET /doctor":                 {read, theWhole},
	"GET /doctor/network":         {operate, theWhole},
	"GET /plugins":                {read, noObject},
	"GET /plugins/{name...}/json": {read, noObject},
	"GET /plugins/privileges":     {admin, theWhole},
	"POST /plugins/{name...}":     {admin, theWhole},
	"DELETE /plugins/{name...}":   {admin, theWhole},
	"GET /debug/vars":             {admin, theWhole},
	"GET /debug/pprof/":           {admin, theWhole},
	"GET /debug/pprof/cmdline":    {admin, theWhole},
	"GET /debug/pprof/profile":    {admin, theWhole},
	"GET /debug/pprof/symbol":     {admin, theWhole},
	"GET /debug/pprof/trace":      {admin, theWhole},
}

// rightOf returns the row of a route.
func rightOf(pattern string) right {
	if r, found := rights[pattern]; found {
		return r
	}
	return right{admin, theWhole}
}
