package access

import (
	"maps"

	"github.com/skep-dev/skep/internal/cluster"
)

// Right says which role a client needs for a route, and what the route is about. The second part decides what
// clients can do whose rights are limited to stacks or labels.
type Right struct {
	Role cluster.Role
	On   Target
}

// Target is what a request is about.
type Target int

// Targets.
const (
	Whole    Target = iota // the host or the swarm: not for clients that are limited to a part of it
	NoObject               // the answer is the same for all clients
	OnList                 // the answer only has the client's objects; see Request.Show
	InBody                 // the new object in the body; see Request.Permit
	OnContainer
	InsideContainer // also the processes and files in it
	OnExec
	OnService
	OnTask
	OnNetwork
	OnVolume
	OnSecret
	OnConfig
	OnData  // the volumes, backups and mutes of all nodes, which the leader checks; see Request.Rights
	OnImage // images belong to no stack: those of the client's containers
	OnFiles // the shipped files of a stack; see Request.PermitFiles
)

// String says whether a client that is limited to a part of the swarm may use a route.
func (t Target) String() string {
	switch t {
	case Whole:
		return "no"
	case NoObject:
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
var rights = map[string]Right{
	"GET /_ping":   {read, NoObject},
	"GET /version": {read, NoObject},
	"GET /info":    {read, NoObject},
	"GET /events":  {read, OnList},

	"GET /containers/json":               {read, OnList},
	"GET /containers/{id}/json":          {read, OnContainer},
	"GET /containers/{id}/top":           {read, OnContainer},
	"GET /containers/{id}/stats":         {read, OnContainer},
	"GET /containers/{id}/changes":       {read, OnContainer},
	"POST /containers/{id}/wait":         {read, OnContainer},
	"GET /containers/{id}/logs":          {logs, OnContainer},
	"POST /containers/create":            {operate, InBody},
	"POST /containers/{id}/start":        {operate, OnContainer},
	"POST /containers/{id}/stop":         {operate, OnContainer},
	"POST /containers/{id}/restart":      {operate, OnContainer},
	"POST /containers/{id}/kill":         {operate, OnContainer},
	"POST /containers/{id}/pause":        {operate, OnContainer},
	"POST /containers/{id}/unpause":      {operate, OnContainer},
	"POST /containers/{id}/rename":       {operate, OnContainer},
	"POST /containers/{id}/resize":       {operate, OnContainer},
	"POST /containers/{id}/update":       {operate, OnContainer},
	"DELETE /containers/{id}":            {operate, OnContainer},
	"POST /containers/{id}/exec":         {operate, InsideContainer},
	"POST /containers/{id}/attach":       {operate, InsideContainer},
	"GET /containers/{id}/attach/ws":     {operate, InsideContainer},
	"GET /containers/{id}/archive":       {operate, InsideContainer},
	"PUT /containers/{id}/archive":       {operate, InsideContainer},
	"GET /containers/{id}/export":        {operate, InsideContainer},
	"GET /exec/{id}/json":                {operate, OnExec},
	"POST /exec/{id}/start":              {operate, OnExec},
	"POST /exec/{id}/resize":             {operate, OnExec},
	"POST /skep/containers/{id}/connect": {operate, InsideContainer}, // to ports that are not published
	"POST /containers/prune":             {operate, Whole},
	"POST /commit":                       {admin, Whole}, // the container is in the query
	"GET /containers/{id}/checkpoints":   {admin, Whole},

	"POST /containers/{id}/checkpoints":                {admin, Whole},
	"DELETE /containers/{id}/checkpoints/{checkpoint}": {admin, Whole},

	"GET /images/json":                   {read, OnList},
	"GET /images/{name...}/json":         {read, OnImage},
	"GET /images/{name...}/history":      {read, OnImage},
	"GET /images/{name...}/attestations": {read, OnImage},
	"GET /images/search":                 {operate, NoObject}, // calls a registry
	"GET /distribution/{name...}/json":   {operate, NoObject},
	"GET /images/get":                    {operate, Whole},
	"GET /images/{name...}/get":          {operate, Whole},
	"POST /images/create":                {operate, Whole},
	"POST /images/load":                  {admin, Whole},
	"POST /images/prune":                 {operate, Whole},
	"POST /images/{name...}/tag":         {admin, Whole},
	"POST /images/{name...}/push":        {operate, Whole},
	"DELETE /images/{name...}":           {operate, Whole},
	"POST /auth":                         {operate, Whole}, // not to the swarm's registry; see httpapi.withoutNodeRights

	// Builds can ask for the host's network and for privileges, and BuildKit's own API says so where only
	// BuildKit reads it.
	"POST /build":        {admin, Whole},
	"POST /build/cancel": {admin, Whole},
	"POST /build/prune":  {admin, Whole},
	"POST /session":      {admin, Whole},
	"POST /grpc":         {admin, Whole},

	"GET /networks":                  {read, OnList},
	"GET /networks/{id}":             {read, OnNetwork},
	"POST /networks/create":          {operate, InBody},
	"POST /networks/{id}/connect":    {operate, OnNetwork},
	"POST /networks/{id}/disconnect": {operate, OnNetwork},
	"DELETE /networks/{id}":          {operate, OnNetwork},
	"POST /networks/prune":           {operate, Whole},

	"GET /volumes":              {read, OnList},
	"GET /volumes/{name...}":    {read, OnVolume},
	"POST /volumes/create":      {operate, InBody},
	"PUT /volumes/{name}":       {operate, OnVolume},
	"DELETE /volumes/{name...}": {operate, OnVolume},
	"POST /volumes/prune":       {operate, Whole},

	"POST /skep/borrowed-volumes":           {admin, Whole},
	"DELETE /skep/borrowed-volumes":         {admin, Whole},
	"POST /skep/borrowed-volumes/take-over": {admin, Whole},

	"GET /services":              {read, OnList},
	"GET /services/{id}":         {read, OnService},
	"GET /services/{id}/logs":    {logs, OnService},
	"POST /services/create":      {operate, InBody},
	"POST /services/{id}/update": {operate, OnService},
	"DELETE /services/{id}":      {operate, OnService},
	"GET /tasks":                 {read, OnList},
	"GET /tasks/{id}":            {read, OnTask},
	"GET /tasks/{id}/trace":      {read, OnTask},
	"GET /tasks/{id}/logs":       {logs, OnTask},

	"GET /skep/services/{id}/logs": {logs, OnService},
	"GET /skep/tasks/{id}/logs":    {logs, OnTask},

	"GET /skep/files/{name}": {operate, OnFiles},
	"PUT /skep/files/{name}": {operate, OnFiles},
	"POST /skep/paths":       {admin, Whole},

	"POST /skep/images/pushed": {cluster.RoleWebhook, Whole},
	"GET /skep/jobs":           {read, OnList},
	"GET /skep/jobs/{id}":      {read, OnService},

	"GET /skep/services/{id}/scaling":   {read, OnService},
	"POST /skep/services/{id}/run":      {operate, OnService},
	"POST /skep/services/{id}/renew":    {operate, OnService},
	"GET /skep/gateway":                 {read, OnList},
	"GET /skep/gateway/ca":              {read, NoObject},
	"POST /skep/gateway/retry":          {operate, Whole},
	"POST /skep/gateway/certificates":   {admin, Whole},
	"DELETE /skep/gateway/certificates": {admin, Whole},

	"GET /skep/volumes":                      {read, OnList},
	"DELETE /skep/volumes/{name}":            {operate, OnData},
	"POST /skep/volumes/{name}/move":         {operate, OnData},
	"GET /skep/transfers":                    {read, OnList},
	"GET /skep/backups":                      {read, OnList},
	"POST /skep/services/{id}/backup":        {operate, OnService},
	"POST /skep/backups/{id}/restore":        {operate, OnData},
	"GET /skep/backups/{id}/dump":            {operate, OnData},
	"POST /skep/backups/run":                 {operate, Whole},
	"POST /skep/backups/check":               {operate, Whole},
	"POST /skep/backups/prune":               {admin, Whole},
	"POST /skep/services/{id}/backup/cancel": {operate, OnService},
	"POST /skep/services/{id}/backup/accept": {operate, OnService},
	"POST /skep/backups/cancel":              {operate, Whole},
	"POST /skep/backups/accept":              {admin, Whole},
	"GET /skep/backup-targets":               {admin, Whole},
	"POST /skep/backup-targets":              {admin, Whole},
	"DELETE /skep/backup-targets/{name}":     {admin, Whole},
	"GET /skep/ingress":                      {admin, Whole},
	"POST /skep/ingress/renumber":            {admin, Whole},
	"GET /skep/recovery":                     {admin, Whole},
	"POST /skep/recovery":                    {admin, Whole},
	"POST /skep/recovery/start":              {admin, Whole},

	"POST /skep/revisions/{id}/deploy": {operate, OnConfig},
	"GET /skep/stacks":                 {read, OnList},

	"GET /skep/problems":                     {read, OnList},
	"GET /skep/alerts":                       {read, OnList},
	"POST /skep/alerts/mute":                 {operate, OnData},
	"GET /skep/alert-receivers":              {admin, Whole},
	"POST /skep/alert-receivers":             {admin, Whole},
	"POST /skep/alert-receivers/{name}/test": {admin, Whole},
	"DELETE /skep/alert-receivers/{name}":    {admin, Whole},

	"GET /secrets":              {read, OnList},
	"GET /secrets/{id}":         {read, OnSecret},
	"POST /secrets/create":      {operate, InBody},
	"POST /secrets/{id}/update": {operate, OnSecret},
	"DELETE /secrets/{id}":      {operate, OnSecret},
	"GET /configs":              {read, OnList},
	"GET /configs/{id}":         {read, OnConfig},
	"POST /configs/create":      {operate, InBody},
	"POST /configs/{id}/update": {operate, OnConfig},
	"DELETE /configs/{id}":      {operate, OnConfig},

	"GET /nodes":              {read, NoObject},
	"GET /nodes/{id}":         {read, NoObject},
	"POST /nodes/{id}/update": {admin, Whole},
	"DELETE /nodes/{id}":      {admin, Whole},

	"GET /swarm":           {read, NoObject}, // without join tokens
	"POST /swarm/check":    {operate, InBody},
	"GET /swarm/unlockkey": {admin, Whole},
	"POST /swarm/init":     {admin, Whole},
	"POST /swarm/join":     {admin, Whole},
	"POST /swarm/leave":    {admin, Whole},
	"POST /swarm/update":   {admin, Whole},
	"POST /swarm/unlock":   {admin, Whole},
	"POST /swarm/backup":   {admin, Whole},
	"POST /swarm/restore":  {admin, Whole},

	"GET /skep/access":                      {admin, Whole},
	"POST /skep/access/create":              {admin, Whole},
	"POST /skep/access/{id}/rotate":         {admin, Whole},
	"POST /skep/access/{id}/password":       {admin, Whole},
	"POST /skep/access/oidc":                {admin, Whole},
	"DELETE /skep/access/{id}":              {admin, Whole},
	"POST /skep/access/update":              {admin, Whole},
	"POST /skep/access/remote":              {admin, Whole},
	"POST /skep/access/sockets/create":      {admin, Whole},
	"DELETE /skep/access/sockets/{name...}": {admin, Whole},
	"GET /skep/access/self":                 {read, NoObject},
	"GET /skep/access/log":                  {admin, Whole},

	"GET /skep/usage":                 {read, Whole},
	"GET /skep/disks":                 {read, Whole},
	"GET /system/df":                  {read, Whole},
	"GET /doctor":                     {read, Whole},
	"GET /doctor/network":             {operate, Whole},
	"GET /plugins":                    {read, NoObject},
	"GET /plugins/{name...}/json":     {read, NoObject},
	"GET /plugins/privileges":         {admin, Whole},
	"POST /plugins/pull":              {admin, Whole},
	"POST /plugins/create":            {admin, Whole},
	"POST /plugins/{name...}/upgrade": {admin, Whole},
	"POST /plugins/{name...}/push":    {admin, Whole},
	"POST /plugins/{name...}/set":     {admin, Whole},
	"POST /plugins/{name...}/enable":  {admin, Whole},
	"POST /plugins/{name...}/disable": {admin, Whole},
	"GET /skep/plugins":               {admin, Whole},
	"POST /skep/plugins":              {admin, Whole},
	"DELETE /plugins/{name...}":       {admin, Whole},
	"GET /debug/vars":                 {admin, Whole},
	"GET /debug/pprof/":               {admin, Whole},
	"GET /debug/pprof/cmdline":        {admin, Whole},
	"GET /debug/pprof/profile":        {admin, Whole},
	"GET /debug/pprof/symbol":         {admin, Whole},
	"GET /debug/pprof/trace":          {admin, Whole},
}

// RightOf returns the row of a route.
func RightOf(pattern string) Right {
	if r, found := rights[pattern]; found {
		return r
	}
	return Right{admin, Whole}
}

// Rights returns a copy of the table.
func Rights() map[string]Right { return maps.Clone(rights) }
