import { behaves } from '../../javascript/test/behaviour.js';
import KvSink from '../src/sink.js';

behaves(KvSink);
