package store

import "github.com/skep-dev/skep/internal/cluster"

// Rows of the table of nouns for alerts. They have no events.
var (
	Receivers = &Noun[cluster.Receiver]{
		Kind: KindReceiver, Name: "receiver", Taken: "receiver %s already exists",
		Head:      func(o *cluster.Receiver) Head { return Head{o.ID, o.Name, &o.Meta} },
		Summarize: func(_ *cluster.Receiver, t *Summary) { t.Gone = true },
	}
	Alerts = &Noun[cluster.Alert]{
		Kind: KindAlert, Name: "alert", Taken: "alert %s already exists",
		Head:      func(o *cluster.Alert) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.Alert, t *Summary) { t.Gone = true },
	}
	Mutes = &Noun[cluster.Mute]{
		Kind: KindMute, Name: "mute", Taken: "mute %s already exists",
		Head:      func(o *cluster.Mute) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.Mute, t *Summary) { t.Gone = true },
	}
	GoodVisits = &Noun[cluster.GoodVisit]{
		Kind: KindGoodVisit, Name: "visit", Taken: "visit %s already exists",
		Head:      func(o *cluster.GoodVisit) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.GoodVisit, t *Summary) { t.Gone = true },
	}
	// BrokenPages needs BrokenPagesFormat.
	BrokenPages = &Noun[cluster.BrokenPages]{
		Kind: KindBrokenPages, Name: "pages", Taken: "pages %s already exist",
		Head:      func(o *cluster.BrokenPages) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.BrokenPages, t *Summary) { t.Gone = true },
	}
	Timeline = &Noun[cluster.TimelineEntry]{
		Kind: KindTimeline, Name: "entry", Taken: "entry %s already exists",
		Head:      func(o *cluster.TimelineEntry) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.TimelineEntry, t *Summary) { t.Gone = true },
	}
)

// BrokenPagesFormat is the first format that has BrokenPages.
const BrokenPagesFormat = 18
