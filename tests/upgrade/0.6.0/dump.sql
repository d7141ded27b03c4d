--
-- PostgreSQL database dump
--


-- Dumped from database version 18.6
-- Dumped by pg_dump version 18.6

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET transaction_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: idempotency; Type: EXTENSION; Schema: -; Owner: -
--

CREATE EXTENSION IF NOT EXISTS idempotency WITH SCHEMA public;


--
-- Name: EXTENSION idempotency; Type: COMMENT; Schema: -; Owner: 
--

COMMENT ON EXTENSION idempotency IS 'run a retried database call once and answer it with the first reply';


--
-- Name: place_order(jsonb); Type: FUNCTION; Schema: public; Owner: postgres
--

CREATE FUNCTION public.place_order(request jsonb) RETURNS jsonb
    LANGUAGE sql
    AS $$ INSERT INTO orders (item) VALUES (request ->> 'item') RETURNING jsonb_build_object('id', id) $$;


ALTER FUNCTION public.place_order(request jsonb) OWNER TO postgres;

--
-- Name: refuse_order(jsonb); Type: FUNCTION; Schema: public; Owner: postgres
--

CREATE FUNCTION public.refuse_order(request jsonb) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$ BEGIN RAISE 'sold out' USING ERRCODE = 'P0001', DETAIL = 'd', HINT = 'h'; END $$;


ALTER FUNCTION public.refuse_order(request jsonb) OWNER TO postgres;

SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: orders; Type: TABLE; Schema: public; Owner: postgres
--

CREATE TABLE public.orders (
    id integer NOT NULL,
    item text
);


ALTER TABLE public.orders OWNER TO postgres;

--
-- Name: orders_id_seq; Type: SEQUENCE; Schema: public; Owner: postgres
--

ALTER TABLE public.orders ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME public.orders_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Data for Name: accepted_message; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.accepted_message (subscriber, message_id, message, comparison, accepted_at) FROM stdin;
mailer	orders-1	{"to": "a"}	\N	2026-12-29 00:44:40.269387+00
mailer	orders-2	\N	\N	2026-12-29 00:44:40.269868+00
mailer	orders-3	{"n": 1}	\N	2026-12-29 00:44:40.270409+00
mailer	orders-4	{"n": 2}	\N	2026-12-29 00:44:40.270437+00
\.


--
-- Data for Name: accepted_position; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.accepted_position (subscriber, stream, "position", accepted_at) FROM stdin;
projector	partition-0	41	2026-12-29 00:44:40.271336+00
projector	partition-1	9	2026-12-29 00:44:40.382009+00
\.


--
-- Data for Name: account; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.account (account_id, balance) FROM stdin;
3	50
1	800
2	75
\.


--
-- Data for Name: idempotency_attempt_history; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.idempotency_attempt_history (scope, operation, request_key, entry_id, happened_at, event, attempt, token, note, role, login_role, application_name) FROM stdin;
shop	charge:v1	a-pending	5e8cf854-53c4-480d-9546-acd9e5d66001	2026-12-29 00:44:40.326831+00	begun	1	00000000-0000-4000-8000-00000000000a	\N	postgres	postgres	psql
shop	charge:v1	a-done	fd61b731-e83a-4bd1-be54-4ce41d32bb8e	2026-12-29 00:44:40.328203+00	begun	1	00000000-0000-4000-8000-00000000000b	\N	postgres	postgres	psql
shop	charge:v1	a-done	cdfd6fcd-692a-448c-8be5-9078a7e59950	2026-12-29 00:44:40.328731+00	completed	1	00000000-0000-4000-8000-00000000000b	\N	postgres	postgres	psql
shop	charge:v1	a-refused	b113df94-0bbc-4740-bdfc-e46b5d5d5a06	2026-12-29 00:44:40.329351+00	begun	1	00000000-0000-4000-8000-00000000000c	\N	postgres	postgres	psql
shop	charge:v1	a-refused	1b8c37fd-6484-4880-9c66-7e860d536c36	2026-12-29 00:44:40.329882+00	refused	1	00000000-0000-4000-8000-00000000000c	\N	postgres	postgres	psql
shop	charge:v1	a-unknown	ae4dde3e-e00c-404c-b160-ae26513210e5	2026-12-29 00:44:40.330441+00	begun	1	00000000-0000-4000-8000-00000000000d	\N	postgres	postgres	psql
shop	charge:v1	a-unknown	6121ee90-73fe-4c27-bdb1-7b2eb6015fa2	2026-12-29 00:44:40.330939+00	marked_unknown	1	00000000-0000-4000-8000-00000000000d	timed out	postgres	postgres	psql
shop	charge:v1	a-released	d25c6a78-6756-47f3-9919-3a7c31db12fc	2026-12-29 00:44:40.331443+00	begun	1	00000000-0000-4000-8000-00000000000e	\N	postgres	postgres	psql
shop	charge:v1	a-released	a0fc94d8-20ec-4357-a58e-fc2d7ff20431	2026-12-29 00:44:40.331941+00	released	1	00000000-0000-4000-8000-00000000000e	\N	postgres	postgres	psql
shop	charge:v1	a-retried	a995f66c-983e-410b-a57b-aba60d40174c	2026-12-29 00:44:40.399266+00	begun	1	00000000-0000-4000-8000-00000000000f	\N	postgres	postgres	psql
shop	charge:v1	a-retried	3941d2af-7fde-419e-b7ab-00bdaa7e01d6	2026-12-29 00:44:40.399998+00	retried	1	00000000-0000-4000-8000-00000000000f	\N	postgres	postgres	psql
shop	timed:v1	t-1	fcc4fede-05b8-4484-abcf-47e416627ad7	2026-12-29 00:44:40.409392+00	begun	1	00000000-0000-4000-8000-000000000010	\N	postgres	postgres	psql
shop	timed:v1	t-1	4c4987a1-5792-474c-91a2-b8e51460c6f6	2026-12-29 00:44:40.410178+00	retried	1	00000000-0000-4000-8000-000000000010	\N	postgres	postgres	psql
shop	pay:v1	f-failed	a25ad6c7-653d-41b5-b627-1fb1f81aa279	2026-12-29 00:44:40.412098+00	begun	1	00000000-0000-4000-8000-000000000011	\N	postgres	postgres	psql
shop	pay:v1	f-failed	777d1e2a-1014-4950-a40c-ec053bdaf580	2026-12-29 00:44:40.41262+00	marked_unknown	1	00000000-0000-4000-8000-000000000011	status 500	postgres	postgres	psql
\.


--
-- Data for Name: idempotency_grant; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.idempotency_grant (role, access, scopes, scope_setting) FROM stdin;
app	use	{*}	\N
ops	operate	{shop}	\N
viewer	read	\N	app.tenant
\.


--
-- Data for Name: idempotency_provider_secret; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.idempotency_provider_secret (only_one, secret, made_at) FROM stdin;
t	e267b1b7-de6e-4d8d-9ad9-aef9a78c24df	2026-12-29 00:44:40.312336+00
\.


--
-- Data for Name: idempotency_record; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.idempotency_record (scope, operation, request_key, state, request, response, http_status, sqlstate, message, detail, hint, comparison, created_at, completed_at, attempt, token, lease_until, recovery_point, recovery_data, provider_key) FROM stdin;
shop	place-order:v1	k-1	completed	{"item": "pen"}	{"id": 1}	200	\N	\N	\N	\N	\N	2026-12-29 00:44:40.315486+00	2026-12-29 00:44:40.316105+00	\N	\N	\N	\N	\N	\N
shop	place-order:v1	k-refused	refused	{"item": "x"}	\N	422	P0001	sold out	d	h	\N	2026-12-29 00:44:40.316866+00	2026-12-29 00:44:40.317337+00	\N	\N	\N	\N	\N	\N
shop	digest:v1	d-1	completed	\N	{"sha256": "4eb646a97e24a10c7c04e092f3513a83173e461e8a7a37148870b9e0258142d3"}	200	\N	\N	\N	\N	{"digest": "8f3e30d46213e40cedcbd1dec9f7288daddb8e85104efee277de058c9ecf27c7", "version": 1}	2026-12-29 00:44:40.31847+00	2026-12-29 00:44:40.318626+00	\N	\N	\N	\N	\N	\N
shop	digest:v1	d-2	completed	\N	{"sha256": "1012671c71470adeec2b376a898123faca42097f94ec41ba319cb2715f02732f"}	200	\N	\N	\N	\N	{"digest": "b6bfc8760c3e4847b9a89192d5c3186beea39dc28d198d7fb50fe06be0ce061e", "version": 1}	2026-12-29 00:44:40.319327+00	2026-12-29 00:44:40.319418+00	\N	\N	\N	\N	\N	\N
shop	redact:v1	r-1	completed	{"card": {"name": "a", "number": "[redacted]"}}	{"ok": true, "secret": "[redacted]"}	200	\N	\N	\N	\N	{"digest": "e4819bdee7329f718b3f446d5d3d38e2cf421fd8637883eb0dbfb0978b099042", "version": 1}	2026-12-29 00:44:40.320259+00	2026-12-29 00:44:40.320401+00	\N	\N	\N	\N	\N	\N
shop	nothing:v1	n-1	completed	\N	\N	200	\N	\N	\N	\N	{"nothing": true, "version": 1}	2026-12-29 00:44:40.321044+00	2026-12-29 00:44:40.321128+00	\N	\N	\N	\N	\N	\N
shop	lenient:v1	l-1	completed	{"lines": [{"n": 1, "at": 1}], "trace": "t1", "amount": 5}	{"r": 1}	200	\N	\N	\N	\N	{"ignored": ["/trace", "/lines/*/at"], "version": 2, "defaults": {"currency": "EUR"}}	2026-12-29 00:44:40.321871+00	2026-12-29 00:44:40.321991+00	\N	\N	\N	\N	\N	\N
shop	plain:v1	p-1	completed	{"a": 1}	{"r": 2}	200	\N	\N	\N	\N	\N	2026-12-29 00:44:40.322507+00	2026-12-29 00:44:40.322626+00	\N	\N	\N	\N	\N	\N
shop	plain:v1	p-burnt	abandoned	\N	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.323028+00	2026-12-29 00:44:40.323063+00	\N	\N	\N	\N	\N	\N
shop	plain:v1	p-ref	refused	{"a": 2}	{"no": true}	409	\N	\N	\N	\N	\N	2026-12-29 00:44:40.324385+00	2026-12-29 00:44:40.324679+00	\N	\N	\N	\N	\N	\N
shop	charge:v1	a-pending	pending	{"eur": 1}	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.326632+00	\N	1	00000000-0000-4000-8000-00000000000a	2026-12-29 00:45:40.32761+00	charged	{"ref": 7}	1336787d-d9d1-81cc-9396-9a2df309bf33
shop	charge:v1	a-done	completed	{"eur": 2}	{"charge": "ch_1"}	200	\N	\N	\N	\N	\N	2026-12-29 00:44:40.328161+00	2026-12-29 00:44:40.328625+00	1	00000000-0000-4000-8000-00000000000b	\N	\N	\N	d02aa327-b954-8fa8-8c9a-667fc1910521
shop	charge:v1	a-refused	refused	{"eur": 3}	{"declined": true}	402	\N	\N	\N	\N	\N	2026-12-29 00:44:40.329311+00	2026-12-29 00:44:40.329751+00	1	00000000-0000-4000-8000-00000000000c	\N	\N	\N	d2b89cf2-5b90-820b-8af4-644792e6640f
shop	charge:v1	a-unknown	unknown	{"eur": 4}	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.330402+00	\N	1	00000000-0000-4000-8000-00000000000d	2026-12-29 00:44:40.330882+00	\N	\N	d4430d2d-f1ab-87cb-9aed-b6ab0e9b99d2
shop	charge:v1	a-released	pending	{"eur": 5}	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.331403+00	\N	1	\N	-infinity	\N	\N	c4c597c1-3096-8c5b-85d3-4bdad419bd46
shop	plain:v1	p-res	gone	\N	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.323506+00	2026-12-29 00:44:40.334042+00	\N	\N	\N	\N	\N	\N
shop	imported:v1	i-1	completed	{"n": 1}	{"id": 1}	201	\N	\N	\N	\N	\N	2026-12-29 00:44:40.382341+00	2026-12-29 00:44:40.382341+00	\N	\N	\N	\N	\N	\N
shop	imported:v1	i-2	completed	\N	{"id": 2}	201	\N	\N	\N	\N	{"nothing": true, "version": 1}	2026-12-29 00:44:40.382341+00	2026-12-29 00:44:40.382341+00	\N	\N	\N	\N	\N	\N
shop	charge:v1	a-retried	pending	{"eur": 6}	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.399203+00	\N	1	\N	-infinity	\N	\N	8574a4d7-51f2-8352-b605-c58f6aa85a81
shop	timed:v1	t-1	pending	{"eur": 7}	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.409332+00	\N	1	\N	-infinity	\N	\N	5fc090f6-61b7-8e46-8066-6387218051c3
shop	plain:v1	p-large	completed	"lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp "	"lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp lamp "	200	\N	\N	\N	\N	\N	2026-12-29 00:44:40.411049+00	2026-12-29 00:44:40.411413+00	\N	\N	\N	\N	\N	\N
shop	pay:v1	f-failed	unknown	{"eur": 8}	\N	\N	\N	\N	\N	\N	\N	2026-12-29 00:44:40.412055+00	\N	1	00000000-0000-4000-8000-000000000011	2026-12-29 00:44:40.412558+00	\N	\N	6ecf8628-58f9-8cbb-a893-1bc935b9189c
\.


--
-- Data for Name: operation_contract; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.operation_contract (operation, retention, tombstone_retention, retry_window, save_refusals, refusal_sqlstates, transient_statuses, key_required, max_key_bytes, max_request_bytes, max_response_bytes, lease, repeatable, ignored_paths, default_values, keep_request, redacted_request_paths, keep_response, redacted_response_paths, repeatable_for, wait_timeout) FROM stdin;
place-order:v1	\N	\N	\N	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N
digest:v1	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	digest	\N	digest	\N	\N	\N
redact:v1	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	redacted	{/card/number}	redacted	{/secret}	\N	\N
nothing:v1	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	nothing	\N	nothing	\N	\N	\N
lenient:v1	30 days	1 year	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	{/trace,/lines/*/at}	{"currency": "EUR"}	\N	\N	\N	\N	\N	\N
charge:v1	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	00:01:00	t	\N	\N	\N	\N	\N	\N	\N	\N
timed:v1	100 years	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	\N	\N	\N	\N	\N	100 years	00:00:02
\.


--
-- Data for Name: orders; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.orders (id, item) FROM stdin;
1	pen
\.


--
-- Data for Name: processed_message; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.processed_message (subscriber, message_id, account_id, amount, message, processed_at) FROM stdin;
ledger	00000000-0000-0000-0000-000000000001	2	70	\N	2026-12-29 00:44:40.267816+00
ledger	00000000-0000-0000-0000-000000000002	2	5	{"a": 1, "b": [1, 2]}	2026-12-29 00:44:40.26843+00
\.


--
-- Data for Name: request_result; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.request_result (account_id, operation, request_key, request, response, created_at) FROM stdin;
1	debit:v1	checkout-42	{"amount": 100}	{"balance": 900}	2026-12-29 00:44:40.26305+00
1	debit:v1	checkout-43	{"amount": 100}	{"balance": 800}	2026-12-29 00:44:40.265489+00
1	debit:v1	burnt-debit	null	null	2026-12-29 00:44:40.26633+00
\.


--
-- Name: orders_id_seq; Type: SEQUENCE SET; Schema: public; Owner: postgres
--

SELECT pg_catalog.setval('public.orders_id_seq', 1, true);


--
-- Name: FUNCTION abandon_request(scope text, operation text, request_key text, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.abandon_request(scope text, operation text, request_key text, wait_timeout interval) TO app;


--
-- Name: FUNCTION accept_message(subscriber text, message_id text, message jsonb, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.accept_message(subscriber text, message_id text, message jsonb, wait_timeout interval) TO app;


--
-- Name: FUNCTION accept_messages(subscriber text, message_ids text[], messages jsonb[], wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.accept_messages(subscriber text, message_ids text[], messages jsonb[], wait_timeout interval) TO app;


--
-- Name: FUNCTION accept_position(subscriber text, stream text, "position" bigint, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.accept_position(subscriber text, stream text, "position" bigint, wait_timeout interval) TO app;


--
-- Name: FUNCTION accept_positions(subscriber text, stream text, positions bigint[], wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.accept_positions(subscriber text, stream text, positions bigint[], wait_timeout interval) TO app;


--
-- Name: FUNCTION idempotency_contract_defaults(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_contract_defaults() TO ops;
GRANT ALL ON FUNCTION public.idempotency_contract_defaults() TO viewer;


--
-- Name: FUNCTION idempotency_contract_settings(contract public.operation_contract); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_contract_settings(contract public.operation_contract) TO ops;
GRANT ALL ON FUNCTION public.idempotency_contract_settings(contract public.operation_contract) TO viewer;


--
-- Name: FUNCTION attempt_may_have_acted(scope text, operation text, request_key text, token uuid, OUT may_have_acted boolean); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.attempt_may_have_acted(scope text, operation text, request_key text, token uuid, OUT may_have_acted boolean) TO app;


--
-- Name: FUNCTION begin_attempt(scope text, operation text, request_key text, request jsonb, lease interval, token uuid, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.begin_attempt(scope text, operation text, request_key text, request jsonb, lease interval, token uuid, wait_timeout interval) TO app;


--
-- Name: FUNCTION checkpoint_attempt(scope text, operation text, request_key text, token uuid, recovery_point text, recovery_data jsonb, lease interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.checkpoint_attempt(scope text, operation text, request_key text, token uuid, recovery_point text, recovery_data jsonb, lease interval) TO app;


--
-- Name: FUNCTION claim_stale_attempts(max_rows integer, operation text, lease interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.claim_stale_attempts(max_rows integer, operation text, lease interval) TO ops;


--
-- Name: FUNCTION complete_attempt(scope text, operation text, request_key text, token uuid, response jsonb, http_status integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.complete_attempt(scope text, operation text, request_key text, token uuid, response jsonb, http_status integer) TO app;


--
-- Name: FUNCTION complete_request(response jsonb, http_status integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.complete_request(response jsonb, http_status integer) TO app;


--
-- Name: FUNCTION complete_request(scope text, operation text, request_key text, response jsonb, http_status integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.complete_request(scope text, operation text, request_key text, response jsonb, http_status integer) TO app;


--
-- Name: FUNCTION consume_batch(subscriber text, message_ids text[], messages jsonb[], effect regprocedure, on_error text, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.consume_batch(subscriber text, message_ids text[], messages jsonb[], effect regprocedure, on_error text, wait_timeout interval) TO app;


--
-- Name: FUNCTION consume_once(subscriber text, message_id uuid, account_id bigint, amount bigint, message jsonb); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.consume_once(subscriber text, message_id uuid, account_id bigint, amount bigint, message jsonb) TO app;


--
-- Name: FUNCTION current_request(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.current_request() TO app;


--
-- Name: FUNCTION debit_once(account_id bigint, request_key text, amount bigint); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.debit_once(account_id bigint, request_key text, amount bigint) TO app;


--
-- Name: FUNCTION debit_request(account_id bigint, request_key text, amount bigint); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.debit_request(account_id bigint, request_key text, amount bigint) TO app;


--
-- Name: FUNCTION idempotency_look(scope text, operation text, request_key text, OUT state text, OUT http_status integer, OUT sqlstate text, OUT created_at timestamp with time zone, OUT completed_at timestamp with time zone, OUT expires_at timestamp with time zone, OUT attempt integer, OUT lease_until timestamp with time zone, OUT repeatable boolean, OUT holder bigint, OUT held_since timestamp with time zone); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_look(scope text, operation text, request_key text, OUT state text, OUT http_status integer, OUT sqlstate text, OUT created_at timestamp with time zone, OUT completed_at timestamp with time zone, OUT expires_at timestamp with time zone, OUT attempt integer, OUT lease_until timestamp with time zone, OUT repeatable boolean, OUT holder bigint, OUT held_since timestamp with time zone) TO ops;
GRANT ALL ON FUNCTION public.idempotency_look(scope text, operation text, request_key text, OUT state text, OUT http_status integer, OUT sqlstate text, OUT created_at timestamp with time zone, OUT completed_at timestamp with time zone, OUT expires_at timestamp with time zone, OUT attempt integer, OUT lease_until timestamp with time zone, OUT repeatable boolean, OUT holder bigint, OUT held_since timestamp with time zone) TO viewer;


--
-- Name: FUNCTION idempotency_next_statement(kind text, scope text, operation text, request_key text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_next_statement(kind text, scope text, operation text, request_key text) TO ops;
GRANT ALL ON FUNCTION public.idempotency_next_statement(kind text, scope text, operation text, request_key text) TO viewer;


--
-- Name: FUNCTION explain_request(scope text, operation text, request_key text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.explain_request(scope text, operation text, request_key text) TO ops;
GRANT ALL ON FUNCTION public.explain_request(scope text, operation text, request_key text) TO viewer;


--
-- Name: FUNCTION fail_attempt(scope text, operation text, request_key text, token uuid, note text, http_status integer, OUT state text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.fail_attempt(scope text, operation text, request_key text, token uuid, note text, http_status integer, OUT state text) TO app;


--
-- Name: FUNCTION find_attempt(scope text, operation text, request_key text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.find_attempt(scope text, operation text, request_key text) TO app;
GRANT ALL ON FUNCTION public.find_attempt(scope text, operation text, request_key text) TO ops;
GRANT ALL ON FUNCTION public.find_attempt(scope text, operation text, request_key text) TO viewer;


--
-- Name: FUNCTION find_request(scope text, operation text, request_key text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.find_request(scope text, operation text, request_key text) TO app;
GRANT ALL ON FUNCTION public.find_request(scope text, operation text, request_key text) TO ops;


--
-- Name: FUNCTION find_position(subscriber text, stream text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.find_position(subscriber text, stream text) TO app;


--
-- Name: FUNCTION idempotency_before(retention interval, more interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_before(retention interval, more interval) TO ops;
GRANT ALL ON FUNCTION public.idempotency_before(retention interval, more interval) TO viewer;


--
-- Name: FUNCTION idempotency_check_recovery(operation text, older_than interval, max_rows integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_check_recovery(operation text, older_than interval, max_rows integer) TO ops;


--
-- Name: FUNCTION idempotency_has_access(access text, scope text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_has_access(access text, scope text) TO ops;
GRANT ALL ON FUNCTION public.idempotency_has_access(access text, scope text) TO viewer;


--
-- Name: TABLE idempotency_recoverable_attempt; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_recoverable_attempt TO ops;


--
-- Name: FUNCTION find_recoverable_attempts(operation text, older_than interval, max_rows integer, after_scope text, after_key text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.find_recoverable_attempts(operation text, older_than interval, max_rows integer, after_scope text, after_key text) TO ops;


--
-- Name: FUNCTION forget_request(scope text, operation text, request_key text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.forget_request(scope text, operation text, request_key text) TO ops;


--
-- Name: FUNCTION forget_scope(scope text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.forget_scope(scope text) TO ops;


--
-- Name: FUNCTION idempotency_acceptance_state(message jsonb, comparison jsonb); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_acceptance_state(message jsonb, comparison jsonb) TO ops;
GRANT ALL ON FUNCTION public.idempotency_acceptance_state(message jsonb, comparison jsonb) TO viewer;


--
-- Name: FUNCTION idempotency_built_in_operations(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_built_in_operations() TO ops;
GRANT ALL ON FUNCTION public.idempotency_built_in_operations() TO viewer;


--
-- Name: FUNCTION idempotency_call_counts(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_call_counts() TO ops;
GRANT ALL ON FUNCTION public.idempotency_call_counts() TO viewer;


--
-- Name: FUNCTION idempotency_counters(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_counters() TO ops;
GRANT ALL ON FUNCTION public.idempotency_counters() TO viewer;


--
-- Name: FUNCTION idempotency_credit_state(amount bigint); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_credit_state(amount bigint) TO ops;
GRANT ALL ON FUNCTION public.idempotency_credit_state(amount bigint) TO viewer;


--
-- Name: FUNCTION idempotency_debit_state(request jsonb, response jsonb); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_debit_state(request jsonb, response jsonb) TO ops;
GRANT ALL ON FUNCTION public.idempotency_debit_state(request jsonb, response jsonb) TO viewer;


--
-- Name: FUNCTION idempotency_fate(state text, completed_at timestamp with time zone, expired_before timestamp with time zone, forgotten_before timestamp with time zone); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_fate(state text, completed_at timestamp with time zone, expired_before timestamp with time zone, forgotten_before timestamp with time zone) TO ops;
GRANT ALL ON FUNCTION public.idempotency_fate(state text, completed_at timestamp with time zone, expired_before timestamp with time zone, forgotten_before timestamp with time zone) TO viewer;


--
-- Name: FUNCTION idempotency_last_table_access(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_last_table_access() TO app;


--
-- Name: FUNCTION idempotency_latest_access(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_latest_access() TO app;


--
-- Name: FUNCTION idempotency_node_group(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_node_group() TO app;


--
-- Name: FUNCTION idempotency_read_distributed(source text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_read_distributed(source text) TO ops;
GRANT ALL ON FUNCTION public.idempotency_read_distributed(source text) TO viewer;


--
-- Name: FUNCTION idempotency_sees_account(account_id bigint); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_sees_account(account_id bigint) TO ops;
GRANT ALL ON FUNCTION public.idempotency_sees_account(account_id bigint) TO viewer;


--
-- Name: FUNCTION idempotency_with_wait_timeout(amount bigint, milliseconds integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.idempotency_with_wait_timeout(amount bigint, milliseconds integer) TO app;


--
-- Name: FUNCTION mark_attempt_unknown(scope text, operation text, request_key text, token uuid, note text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.mark_attempt_unknown(scope text, operation text, request_key text, token uuid, note text) TO app;


--
-- Name: PROCEDURE purge_idempotency(IN batch_size integer, IN max_rows bigint, IN time_limit interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON PROCEDURE public.purge_idempotency(IN batch_size integer, IN max_rows bigint, IN time_limit interval) TO ops;


--
-- Name: FUNCTION purge_idempotency_batch(max_rows integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.purge_idempotency_batch(max_rows integer) TO ops;


--
-- Name: FUNCTION reconcile_attempt(scope text, operation text, request_key text, verdict text, note text, response jsonb, http_status integer, expected_token uuid, new_provider_key boolean); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.reconcile_attempt(scope text, operation text, request_key text, verdict text, note text, response jsonb, http_status integer, expected_token uuid, new_provider_key boolean) TO ops;


--
-- Name: FUNCTION refuse_attempt(scope text, operation text, request_key text, token uuid, response jsonb, http_status integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.refuse_attempt(scope text, operation text, request_key text, token uuid, response jsonb, http_status integer) TO app;


--
-- Name: FUNCTION refuse_request(scope text, operation text, request_key text, response jsonb, http_status integer); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.refuse_request(scope text, operation text, request_key text, response jsonb, http_status integer) TO app;


--
-- Name: FUNCTION release_attempt(scope text, operation text, request_key text, token uuid, note text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.release_attempt(scope text, operation text, request_key text, token uuid, note text) TO app;


--
-- Name: FUNCTION renew_attempt(scope text, operation text, request_key text, token uuid, lease interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.renew_attempt(scope text, operation text, request_key text, token uuid, lease interval) TO app;


--
-- Name: FUNCTION reserve_request(scope text, operation text, request_key text, request jsonb, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.reserve_request(scope text, operation text, request_key text, request jsonb, wait_timeout interval) TO app;


--
-- Name: FUNCTION reset_purge_summaries(); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.reset_purge_summaries() TO ops;


--
-- Name: FUNCTION retry_attempt(scope text, operation text, request_key text, token uuid, note text); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.retry_attempt(scope text, operation text, request_key text, token uuid, note text) TO app;


--
-- Name: FUNCTION run_once(scope text, operation text, request_key text, request jsonb, effect regprocedure, http_status integer, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.run_once(scope text, operation text, request_key text, request jsonb, effect regprocedure, http_status integer, wait_timeout interval) TO app;


--
-- Name: FUNCTION run_sql_once(scope text, operation text, request_key text, request jsonb, command text, http_status integer, wait_timeout interval); Type: ACL; Schema: public; Owner: postgres
--

GRANT ALL ON FUNCTION public.run_sql_once(scope text, operation text, request_key text, request jsonb, command text, http_status integer, wait_timeout interval) TO app;


--
-- Name: TABLE idempotency_attempt_events; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_attempt_events TO ops;


--
-- Name: TABLE idempotency_estimate; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_estimate TO ops;
GRANT SELECT ON TABLE public.idempotency_estimate TO viewer;


--
-- Name: TABLE idempotency_attention; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_attention TO ops;
GRANT SELECT ON TABLE public.idempotency_attention TO viewer;


--
-- Name: TABLE idempotency_keys; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_keys TO ops;
GRANT SELECT ON TABLE public.idempotency_keys TO viewer;


--
-- Name: TABLE idempotency_metrics; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_metrics TO ops;
GRANT SELECT ON TABLE public.idempotency_metrics TO viewer;


--
-- Name: TABLE idempotency_operations; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_operations TO ops;
GRANT SELECT ON TABLE public.idempotency_operations TO viewer;


--
-- Name: TABLE idempotency_purge_progress; Type: ACL; Schema: public; Owner: postgres
--

GRANT SELECT ON TABLE public.idempotency_purge_progress TO ops;
GRANT SELECT ON TABLE public.idempotency_purge_progress TO viewer;


--
-- PostgreSQL database dump complete
--


