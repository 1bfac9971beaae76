"""A page with the rows of a table. Its script is the only file in the folder static."""

import functools
import os

import flask
import psycopg2

app = flask.Flask(__name__)
[script] = os.listdir(app.static_folder)


@functools.cache
def database():
    connection = psycopg2.connect(os.environ["DATABASE_URL"])
    connection.autocommit = True
    return connection


@app.get("/")
def index():
    with database().cursor() as rows:
        rows.execute("SELECT note FROM notes")
        page = flask.render_template("index.html", script=script, notes=[note for (note,) in rows])
    return page


@app.after_request
def name_version(response):
    response.headers["Version"] = script
    return response
