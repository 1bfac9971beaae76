"""The page on which visitors read and sign the guestbook."""

import flask
from flask.typing import ResponseReturnValue

from database import engine, entries

app = flask.Flask(__name__)


@app.get("/")
def index() -> str:
    with engine.connect() as db:
        newest = db.execute(entries.select().order_by(entries.c.id.desc()).limit(20)).all()
    return flask.render_template("index.html", entries=newest)


@app.post("/")
def sign() -> ResponseReturnValue:
    with engine.begin() as db:
        db.execute(entries.insert().values(message=flask.request.form["message"]))
    return flask.redirect("/", 303)


@app.get("/health")
def health() -> str:
    return "ok"
